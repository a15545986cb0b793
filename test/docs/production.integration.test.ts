/**
 * Runs the commands and settings of docs/production.md and its runbooks as printed, and the server's unit and manifest
 * in deploy/, with three members on this machine. Only addresses, ports and directories are substituted. Member N listens on
 * 127.0.0.N.
 */
import assert from "node:assert/strict";
import { cpSync, mkdirSync, renameSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { parseAllDocuments } from "yaml";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const page = ["production", "security", "backups"]
  .map((name) => readText(`docs/${name}.md`))
  .join("")
  // Blocks in numbered steps are indented.
  .replaceAll(/^ {3}/gm, "");
const skip = process.platform === "linux" ? false : "only Linux routes 127.0.0.2 by default";

/** Returns the first code block in the given language under a heading. */
function codeBlock(heading: string, language: string): string {
  const section = page.split(/^##+ /m).find((text) => text.startsWith(`${heading}\n`)) ?? "";
  const block = new RegExp(`^\`\`\`${language}\\n([\\s\\S]*?)^\`\`\`$`, "m").exec(section)?.[1];
  assert.ok(block !== undefined, `${heading} has a ${language} block`);
  return block;
}

/** Returns the arguments of each `d-engine` command in a section. */
function cliCommands(heading: string): readonly string[] {
  return codeBlock(heading, "sh")
    .replaceAll(/\\\n */g, "")
    .split("\n")
    .filter((line) => line.startsWith("d-engine "))
    .map((line) => line.slice("d-engine ".length));
}

/** The guide's three machines, all mapped to this one. */
class Machines {
  readonly #context: TestContext;
  readonly #ports: ReadonlyMap<string, number>;
  readonly directory: string;

  private constructor(context: TestContext, ports: readonly number[]) {
    this.#context = context;
    this.directory = temporaryDirectory();
    this.#ports = new Map(["2379", "2380", "2381"].map((port, at) => [port, ports[at]!]));
  }

  static async create(context: TestContext): Promise<Machines> {
    return new Machines(context, await freePorts(3));
  }

  /** Substitutes the local addresses and directories of member 1, 2 or 3 into the text. */
  localize(text: string, member = 1): string {
    return text
      .replace(/10\.0\.0\.(\d)/g, "127.0.0.$1")
      .replace(/d-engine-(\d)\.d-engine/g, (_, pod: string) => `127.0.0.${Number(pod) + 1}`)
      .replaceAll("0.0.0.0", `127.0.0.${member}`)
      .replace(/:(2379|2380|2381)\b/g, (_, port: string) => `:${this.#ports.get(port)}`)
      .replace(/(?<![\w.-])\/(etc|var|data|certs)(?=\/)/g, `${this.directory}/machine-${member}/$1`);
  }

  async run(command: string, member = 1): Promise<string> {
    const result = new CliProcess(this.#context, this.localize(command, member).split(/ +/), { cwd: this.directory });
    assert.equal(await result.exited, 0, `${command}\n${result.stdout}${result.stderr}`);
    return result.stdout;
  }

  start(args: readonly string[], environment: Readonly<Record<string, string>> = {}): CliProcess {
    return new CliProcess(this.#context, args, { cwd: this.directory, environment });
  }

  copyCertificates(name: string, destination: string, member: number): void {
    cpSync(path.join(this.directory, "certs", name), this.localize(destination, member), { recursive: true });
  }
}

const waitReady = (members: readonly CliProcess[]): Promise<unknown> =>
  Promise.all(members.map((member) => member.waitForOutput(/ready to serve client requests/)));

/** Enables auth, which adds checks, and waits until no member's status has a warning. */
async function assertNoWarnings(machines: Machines): Promise<void> {
  const files = path.join(machines.directory, "certs", "backup");
  const tls = ["--cacert", `${files}/ca.pem`, "--cert", `${files}/cert.pem`, "--key", `${files}/key.pem`, "--timeout", "60s"];
  const cli = async (member: number, command: string): Promise<string> => {
    const result = await run([...command.split(" "), "--endpoints", machines.localize(`https://10.0.0.${member}:2379`), ...tls]);
    assert.equal(result.code, 0, result.stderr);
    return result.stdout;
  };
  await cli(1, "user add root:secret");
  await cli(1, "auth enable");
  const waitForNoWarnings = async (member: number): Promise<void> => {
    // The login shows that this member has applied the change.
    await cli(member, "get colour --prefix --count-only --user root:secret");
    await until(async () => !/^(warning|upgrade)/m.test(await cli(member, "status --user root:secret")), 30_000);
  };
  await Promise.all([1, 2, 3].map(waitForNoWarnings));
}

async function stop(members: readonly CliProcess[]): Promise<void> {
  for (const { child } of members) child.kill("SIGTERM");
  for (const { exited, stderr } of members) assert.equal(await exited, 0, stderr);
}

test(
  "three members start with the documented certificates, settings and unit, and are restored from their backup",
  { skip, timeout: 300_000 },
  async (context) => {
    const machines = await Machines.create(context);
    for (const command of cliCommands("TLS between members")) await machines.run(command);
    const unit = readText("deploy/d-engine.service");
    const [, args = ""] = /^ExecStart=\S+\/d-engine (.*)$/m.exec(unit) ?? [];
    const settings = codeBlock("systemd", "yaml");
    const file = "/etc/d-engine/d-engine.yaml";
    assert.match(args, new RegExp(`^serve .*${file}$`));
    const numbers = [1, 2, 3];
    for (const member of numbers) {
      machines.copyCertificates(`n${member}`, "/etc/d-engine/certs", member);
      const memberSettings = settings
        .replace("name: n1", `name: n${member}`)
        .replace(/^((?:listen-|peer-listen).*)10\.0\.0\.1/gm, `$110.0.0.${member}`);
      writeFileSync(machines.localize(file, member), machines.localize(memberSettings, member));
      assert.match(await machines.run(args.replace("serve", "config check"), member), /^ok$/m);
    }
    const start = (): readonly CliProcess[] =>
      numbers.map((member) => machines.start(machines.localize(args, member).split(" ")));
    const members = start();
    await waitReady(members);

    const [save = "", status = "", ...others] = cliCommands("Save a snapshot");
    assert.deepEqual(others, []);
    const client = save.slice(save.indexOf("--endpoints"));
    await machines.run(`put colour blue ${client}`);
    await machines.run(save);
    assert.match(await machines.run(status), /\b1\b/);
    await machines.run(`put colour red ${client}`);
    await stop(members);

    const [, restore = ""] = /^d-engine (snapshot restore backup\.db .*)$/m.exec(page.replaceAll(/\\\n +/g, "")) ?? [];
    for (const member of numbers) {
      const data = machines.localize("/var/lib/d-engine/member", member);
      renameSync(data, `${data}-aside`);
      await machines.run(restore.replace("--name n1", `--name n${member}`), member);
    }
    const restored = start();
    await waitReady(restored);
    assert.equal(await machines.run(`get colour --print-value-only ${client}`), "blue\n");
    await assertNoWarnings(machines);
    await stop(restored);
  },
);

interface Variable {
  readonly name: string;
  readonly value?: string;
  readonly valueFrom?: unknown;
}

interface Probe {
  readonly httpGet: { readonly path: string; readonly port: string };
}

interface Container {
  readonly args: readonly string[];
  readonly env: readonly Variable[];
  readonly ports: readonly { readonly name: string; readonly containerPort: number }[];
  readonly startupProbe: Probe;
  readonly livenessProbe: Probe;
  readonly readinessProbe: Probe;
  readonly volumeMounts: readonly { readonly name: string; readonly mountPath: string }[];
}

interface Manifest {
  readonly kind: string;
  readonly metadata: { readonly name: string };
  readonly spec: {
    readonly selector: object;
    readonly ports: readonly { readonly port: number }[];
    readonly serviceName: string;
    readonly replicas: number;
    readonly podManagementPolicy: string;
    readonly template: {
      readonly metadata: { readonly labels: object };
      readonly spec: { readonly containers: readonly [Container]; readonly volumes: readonly { readonly name: string }[] };
    };
    readonly volumeClaimTemplates: readonly { readonly metadata: { readonly name: string } }[];
  };
}

test(
  "the documented StatefulSet's pods form a cluster, their probes report it, and every alert's metric exists",
  { skip, timeout: 300_000 },
  async (context) => {
    const [service, budget, set] = parseAllDocuments(readText("deploy/kubernetes/server.yaml")).map(
      (document) => document.toJS() as Manifest,
    );
    assert.ok(service !== undefined && budget !== undefined && set !== undefined);
    assert.deepEqual([service.kind, budget.kind, set.kind], ["Service", "PodDisruptionBudget", "StatefulSet"]);
    const { template, replicas } = set.spec;
    const [container] = template.spec.containers;
    // If these differed, Kubernetes would reject the manifest, or the pods would lack an address, a
    // volume or a probe.
    assert.equal(set.spec.serviceName, service.metadata.name);
    assert.deepEqual(service.spec.selector, template.metadata.labels);
    for (const { spec } of [budget, set]) assert.deepEqual(spec.selector, { matchLabels: template.metadata.labels });
    const volumes = [
      ...template.spec.volumes.map(({ name }) => name),
      ...set.spec.volumeClaimTemplates.map(({ metadata }) => metadata.name),
    ];
    assert.deepEqual(container.volumeMounts.map(({ name }) => name).toSorted(), volumes.toSorted());
    assert.equal(set.spec.podManagementPolicy, "Parallel");

    const machines = await Machines.create(context);
    for (const command of cliCommands("Kubernetes")) await machines.run(command);
    const startPod = (pod: number): CliProcess => {
      const member = pod + 1;
      const name = `${set.metadata.name}-${pod}`;
      machines.copyCertificates("d-engine", "/certs/", member);
      mkdirSync(machines.localize("/data/", member), { recursive: true });
      const environment = Object.fromEntries(
        container.env.map((variable) => {
          const value = variable.valueFrom === undefined ? (variable.value ?? "") : name;
          return [variable.name, machines.localize(value.replaceAll("$(D_ENGINE_NAME)", name), member)];
        }),
      );
      return machines.start(container.args, environment);
    };
    const probe = async ({ httpGet }: Probe, pod: number): Promise<number> => {
      const port = container.ports.find(({ name }) => name === httpGet.port)?.containerPort;
      return (await fetch(machines.localize(`http://0.0.0.0:${port}${httpGet.path}`, pod + 1))).status;
    };

    // A lone pod is live but not ready. If Kubernetes waited for each pod to be ready before
    // starting the next, most would never start.
    const first = startPod(0);
    await first.waitForOutput(/"metrics":/);
    assert.equal(await probe(container.startupProbe, 0), 200);
    assert.equal(await probe(container.livenessProbe, 0), 200);
    assert.notEqual(await probe(container.readinessProbe, 0), 200);
    const pods = [first, ...Array.from({ length: replicas - 1 }, (_, at) => startPod(at + 1))];
    await waitReady(pods);
    for (const pod of pods.keys()) {
      assert.equal(await probe(container.livenessProbe, pod), 200);
      assert.equal(await probe(container.readinessProbe, pod), 200);
    }

    const metrics = await (await fetch(machines.localize("http://0.0.0.0:2381/metrics"))).text();
    assert.match(metrics, /^etcd_server_has_leader 1$/m);
    await assertNoWarnings(machines);
    await stop(pods);
  },
);
