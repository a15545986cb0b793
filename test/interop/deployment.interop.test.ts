/**
 * Tests the files in deploy/ without a container engine. A real API server, Compose and systemd
 * validate them. The Dockerfile's steps run in temporary directories, and each container is a process
 * of the image's user, with its own loopback address. test/docs/production.integration.test.ts runs
 * the server's pods and the unit's command.
 */
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { generateKeyPairSync } from "node:crypto";
import { chmodSync, cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from "node:fs";
import path from "node:path";
import { after, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { connect } from "d-engine";
import { parseAllDocuments } from "yaml";
import { CliProcess, startServer } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { decodeKubernetes, isKubernetes } from "../../src/dashboard/ui/formats/kubernetes.ts";
import { until } from "../../src/host/test/until.ts";
import { DashboardPage } from "../dashboard/dashboard-page.ts";
import { WITHOUT_BROWSER } from "../support/browser.ts";
import { CLI, repoPath, ROOT, readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const { KUBE_APISERVER, DOCKER_COMPOSE } = process.env;
const JOIN_KEY = "0123456789abcdef".repeat(4);
const read = (name: string): string => readText(name);
const poll = (condition: () => Promise<boolean>): Promise<void> =>
  until(async () => (await condition()) || sleep(250, false), 180_000);

interface Probe {
  readonly httpGet: { readonly path: string; readonly port: string };
}

interface PodSpec {
  readonly containers: readonly [
    Record<"startupProbe" | "livenessProbe" | "readinessProbe", Probe> & {
      readonly env: readonly { readonly name: string; readonly value?: string }[];
      readonly ports: readonly { readonly name: string; readonly containerPort: number }[];
    },
  ];
  readonly volumes: readonly object[];
}

interface Manifest {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: { readonly name: string };
  readonly spec: { readonly template?: { readonly spec: PodSpec } };
}

const manifestsIn = (name: string): readonly Manifest[] =>
  parseAllDocuments(read(`deploy/kubernetes/${name}`)).map((document) => document.toJS() as Manifest);

/** Starts kube-apiserver with d-engine as its store, which listens on `address`. */
async function startApiServer(context: TestContext) {
  const cwd = temporaryDirectory();
  const { address } = await startServer(context, [], cwd);
  const [port] = await freePorts(1);
  writeFileSync(path.join(cwd, "tokens"), "token,admin,1,system:masters\n");
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2_048 });
  writeFileSync(path.join(cwd, "key"), privateKey.export({ type: "pkcs8", format: "pem" }));
  const flags =
    `--etcd-servers=http://${address} --secure-port=${port} --cert-dir=certs --token-auth-file=tokens ` +
    "--bind-address=127.0.0.1 --advertise-address=10.0.0.1 --service-account-issuer=https://test " +
    "--service-account-key-file=key --service-account-signing-key-file=key " +
    "--endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/24";
  const server = new CliProcess(context, flags.split(" "), { command: [KUBE_APISERVER!], cwd });
  /** Returns the response with its headers. */
  const request = async (url: string, body?: object): Promise<string> => {
    const headers = ["-H", "Authorization: Bearer token", "-H", "Content-Type: application/json"];
    const data = body === undefined ? [] : ["--data", JSON.stringify(body)];
    const args = ["-sik", "--noproxy", "*", ...headers, ...data, `https://127.0.0.1:${port}/${url}`];
    const curl = new CliProcess(context, args, { command: ["curl"] });
    await curl.exited;
    return curl.stdout;
  };
  await poll(async () => /^HTTP\S+ 200/.test(await request("readyz")));
  return { request, server, address };
}

test(
  "the dashboard decodes each stored object to what the API server returns",
  { skip: KUBE_APISERVER === undefined && "kube-apiserver is not installed", timeout: 400_000 },
  async (context) => {
    const { request, server, address } = await startApiServer(context);
    const groupOf = (apiVersion: string): string => `${apiVersion === "v1" ? "api" : "apis"}/${apiVersion}`;
    await request("api/v1/namespaces", { metadata: { name: "shop" } });
    for (const manifest of readdirSync(repoPath("deploy/kubernetes")).flatMap(manifestsIn))
      await request(`${groupOf(manifest.apiVersion)}/namespaces/shop/${manifest.kind.toLowerCase()}s`, manifest);
    const client = await connect({ endpoints: [address] });
    context.after(() => client.close());
    const schema = JSON.parse(read("src/dashboard/ui/assets/kubernetes.json"));
    const compared = new Set<string>();
    for (const { value, modRevision } of (await client.range({ prefix: "/registry/" })).kvs.filter((kv) =>
      isKubernetes(kv.value),
    )) {
      const decoded = JSON.parse(JSON.stringify(decodeKubernetes(value, schema)));
      const { apiVersion, kind, metadata } = decoded;
      const resource = kind.toLowerCase().replace(/ss$/, "sse").replace(/s?$/, "s");
      const response = await request(
        `${groupOf(apiVersion)}/${metadata.namespace ? `namespaces/${metadata.namespace}/` : ""}${resource}/${metadata.name}`,
      );
      // Some objects are internal, and others have changed since they were read.
      if (!response.includes(`"resourceVersion": "${modRevision}"`)) continue;
      const served = JSON.parse(response.slice(response.indexOf("\r\n\r\n")));
      delete served.metadata.resourceVersion;
      // The API server adds these when it responds.
      for (const claim of served.spec?.volumeClaimTemplates ?? [])
        for (const field of ["apiVersion", "kind"]) delete claim[field];
      assert.deepEqual(decoded, served);
      compared.add(kind);
    }
    context.diagnostic(`compared ${[...compared].join(", ")}`);
    for (const kind of ["Deployment", "StatefulSet", "Service", "FlowSchema"]) assert.ok(compared.has(kind), kind);
    if (WITHOUT_BROWSER === false) {
      const dashboard = await DashboardPage.open(context, `http://${address}/`);
      await dashboard.go("keys?key=/registry/services/specs/shop/d-engine");
      await dashboard.sees("kind: Service");
      await dashboard.audit("kubernetes");
    }
    server.child.kill("SIGKILL");
  },
);

test(
  'an API server accepts the manifests and their pods under the Pod Security level "restricted"',
  { skip: KUBE_APISERVER === undefined && "kube-apiserver is not installed", timeout: 400_000 },
  async (context) => {
    const { request, server } = await startApiServer(context);
    const create = (object: Omit<Manifest, "spec"> & { readonly spec?: object }): Promise<string> => {
      const group = object.apiVersion === "v1" ? "api/v1" : `apis/${object.apiVersion}`;
      return request(`${group}/namespaces/restricted/${object.kind.toLowerCase()}s?fieldValidation=Strict`, object);
    };
    const assertCreated = (response: string): void => {
      assert.match(response, /^HTTP\S+ 201/);
      assert.doesNotMatch(response, /^warning:/im);
    };
    const labels = { "pod-security.kubernetes.io/enforce": "restricted", "pod-security.kubernetes.io/warn": "restricted" };
    assertCreated(await request("api/v1/namespaces", { metadata: { name: "restricted", labels } }));
    // No controller runs, so the test creates what the controllers would: this account, and the pods.
    assertCreated(await create({ apiVersion: "v1", kind: "ServiceAccount", metadata: { name: "default" } }));

    let podCount = 0;
    for (const manifest of readdirSync(repoPath("deploy/kubernetes")).flatMap(manifestsIn)) {
      assertCreated(await create(manifest));
      const template = manifest.spec.template?.spec;
      if (template === undefined) continue;
      // The level is enforced only on pods. A workload that violates it merely gets a warning.
      const claims = manifest.kind === "StatefulSet" ? [{ name: "data", persistentVolumeClaim: { claimName: "data" } }] : [];
      const spec = { ...template, volumes: [...template.volumes, ...claims] };
      const pod = { apiVersion: "v1", kind: "Pod", metadata: { name: `pod-${podCount++}` } };
      assert.match(await create({ ...pod, spec: { ...spec, securityContext: {} } }), /^HTTP\S+ 403[^]*violates PodSecurity/);
      assertCreated(await create({ ...pod, spec }));
    }
    assert.equal(podCount, 2);
    server.child.kill("SIGKILL");
  },
);

test(
  "systemd finds nothing wrong with the unit",
  { skip: spawnSync("systemd-analyze", ["--version"]).status !== 0 && "systemd-analyze is not installed" },
  () => {
    const unit = path.join(temporaryDirectory(), "d-engine.service");
    const verify = (text: string): string => {
      writeFileSync(unit, text.replace("/usr/local/bin/d-engine", CLI));
      const { stdout, stderr } = spawnSync("systemd-analyze", ["verify", unit], { encoding: "utf8" });
      return stdout + stderr;
    };
    assert.equal(verify(read("deploy/d-engine.service")), "");
    assert.match(verify(read("deploy/d-engine.service").replace("ProtectHome", "ProtectHouse")), /ProtectHouse/);
  },
);

/** A stage of the Dockerfile, after its steps have run. */
interface Image {
  readonly root: string;
  readonly environment: Readonly<Record<string, string>>;
  /** The last argument of each instruction, such as CMD. */
  readonly config: Readonly<Record<string, string>>;
}

/** Not the tests' temporary directory, which the image's user cannot enter. */
let scratch: string | undefined;
after(() => scratch !== undefined && rmSync(scratch, { recursive: true, force: true }));

const inRoot = (root: string, text: string): string =>
  text.replace(/(?<![\w./:-])\/(?:src|app|data|secrets|usr\/local\/bin)\b/g, (directory) => root + directory);

/** Copies the tracked files that .dockerignore allows. */
function copyBuildContext(destination: string): void {
  const allowed = [...read(".dockerignore").matchAll(/^!(.*)$/gm)].map(([, name]) => name!);
  for (const name of execFileSync("git", ["ls-files", "-z", ...allowed], { cwd: ROOT, encoding: "utf8" }).split("\0"))
    if (name !== "") cpSync(repoPath(name), path.join(destination, name));
}

let images: ReadonlyMap<string, Image> | undefined;

/** Runs the Dockerfile. This machine's Node.js stands in for the base image. */
function buildImages(): ReadonlyMap<string, Image> {
  scratch = mkdtempSync("/var/tmp/d-engine-images-");
  chmodSync(scratch, 0o755);
  copyBuildContext(path.join(scratch, "context"));
  const stages = new Map<string, Image>();
  for (const stage of read("deploy/Dockerfile")
    .split(/^FROM /m)
    .slice(1)) {
    const [parentName = "", , name = ""] = stage.split(/\s/);
    const parent = stages.get(parentName);
    const root = path.join(scratch, name);
    if (parent === undefined) mkdirSync(path.join(root, "usr/local/bin"), { recursive: true });
    else execFileSync("cp", ["-a", parent.root, root]);
    const image = { root, environment: { ...parent?.environment }, config: { ...parent?.config } };
    for (const [, instruction = "", argument = ""] of stage.matchAll(/^([A-Z]+) (.*)$/gm)) {
      image.config[instruction] = argument;
      const cwd = path.join(root, image.config["WORKDIR"] ?? "");
      mkdirSync(cwd, { recursive: true });
      if (instruction === "ENV") image.environment[argument.split("=")[0]!] = argument.slice(argument.indexOf("=") + 1);
      else if (instruction === "RUN") execFileSync("sh", ["-c", inRoot(root, argument)], { cwd });
      else if (instruction === "COPY") copy(argument, stages, root, cwd);
      else assert.match(instruction, /^(?:WORKDIR|USER|VOLUME|EXPOSE|HEALTHCHECK|ENTRYPOINT|CMD)$/);
    }
    stages.set(name, image);
  }
  return stages;
}

function copy(argument: string, stages: ReadonlyMap<string, Image>, root: string, cwd: string): void {
  const [, stage, paths = ""] = /^(?:--from=(\w+) )?(.*)$/.exec(argument)!;
  const sources = paths.split(" ");
  const destination = path.resolve(cwd, inRoot(root, sources.pop()!));
  for (const name of sources) {
    const source = path.join(stage === undefined ? path.join(scratch!, "context") : stages.get(stage)!.root, name);
    const target = statSync(source).isDirectory() ? destination : path.join(destination, path.basename(source));
    cpSync(source, target, { recursive: true, verbatimSymlinks: true });
  }
}

/** Containers on one network. Container N has the address 127.0.0.N. */
class Containers {
  readonly #context: TestContext;
  readonly #image: Image;
  readonly #ports: ReadonlyMap<string, number>;
  readonly #hosts: readonly string[];

  private constructor(context: TestContext, image: Image, hosts: readonly string[], ports: readonly number[]) {
    this.#context = context;
    this.#image = image;
    this.#hosts = hosts;
    this.#ports = new Map(["2379", "2380", "2381", "8080"].map((port, at) => [port, ports[at]!]));
  }

  static async create(context: TestContext, target: string, hosts: readonly string[]): Promise<Containers> {
    images ??= buildImages();
    return new Containers(context, images.get(target)!, hosts, await freePorts(4));
  }

  /** Substitutes the addresses and volumes of the container at this index. */
  localize(text: string, at: number): string {
    const named = this.#hosts.reduce(
      (result, host, other) => result.replaceAll(`//${host}:`, `//127.0.0.${other + 1}:`),
      text.replace(/0\.0\.0\.0|127\.0\.0\.1/g, `127.0.0.${at + 1}`),
    );
    return inRoot(this.#image.root, named)
      .replace(/\b(?:2379|238[01]|8080)\b/g, (port) => String(this.#ports.get(port)))
      .replace(`${this.#image.root}/data`, `$&/${at}`);
  }

  /** Runs a command as the image's user, by default the image's own. Only /data is writable. */
  run(at: number, variables: Readonly<Record<string, string>>, command?: readonly string[]): CliProcess {
    const { root, config, environment: defaults } = this.#image;
    const [uid, gid] = config["USER"]!.split(":");
    assert.ok(Number(uid) > 0);
    const entries = Object.entries({ ...defaults, ...variables }).map(([name, value]) => [name, this.localize(value, at)]);
    const PATH = `${root}/usr/local/bin:${path.dirname(process.execPath)}:/usr/bin`;
    const args = command ?? [config["ENTRYPOINT"] ?? "[]", config["CMD"]!].flatMap((text) => JSON.parse(text) as string[]);
    return new CliProcess(
      this.#context,
      args.map((arg) => this.localize(arg, at)),
      {
        command: ["setpriv", `--reuid=${uid}`, `--regid=${gid}`, "--clear-groups", "--no-new-privs"],
        cwd: path.join(root, config["WORKDIR"]!),
        environment: { ...(Object.fromEntries(entries) as Record<string, string>), PATH, HOME: root, TMPDIR: root },
      },
    );
  }

  /** Runs a health check, by default the image's. */
  async isHealthy(at: number, command?: readonly string[]): Promise<boolean> {
    const check = command ?? (JSON.parse(this.#image.config["HEALTHCHECK"]!.split(" CMD ")[1]!) as string[]);
    return (await this.run(at, {}, check).exited) === 0;
  }
}

async function stop(containers: readonly CliProcess[]): Promise<void> {
  for (const { child } of containers) child.kill("SIGTERM");
  for (const container of containers) assert.equal(await container.exited, 0, container.stderr);
}

const asImageUser = { skip: process.getuid?.() !== 0 && "switching to the image's user requires root", timeout: 900_000 };

interface ComposeService {
  readonly build: { readonly context: string; readonly dockerfile: string; readonly target: string };
  readonly environment: Readonly<Record<string, string>>;
  readonly healthcheck: { readonly test: readonly string[] };
}

test("the server's image starts on its own, and its health check follows it", asImageUser, async (context) => {
  const containers = await Containers.create(context, "server", []);
  const server = containers.run(3, {});
  await server.waitForOutput(/ready to serve/);
  assert.equal(await containers.isHealthy(3), true);
  await stop([server]);
  assert.equal(await containers.isHealthy(3), false);
});

test(
  "Compose accepts its file, and the services form a cluster and become healthy",
  { ...asImageUser, skip: asImageUser.skip || (DOCKER_COMPOSE === undefined && "Compose is not installed") },
  async (context) => {
    const args = ["--file", repoPath("deploy/compose.yaml"), "config", "--format", "json"];
    const config = execFileSync(DOCKER_COMPOSE!, args, { env: { D_ENGINE_PEER_JOIN_KEY: JOIN_KEY }, encoding: "utf8" });
    const { services } = JSON.parse(config) as { readonly services: Readonly<Record<string, ComposeService>> };
    const [first, ...others] = Object.values(services);
    assert.equal(path.join(first!.build.context, first!.build.dockerfile), repoPath("deploy/Dockerfile"));
    const containers = await Containers.create(context, first!.build.target, Object.keys(services));
    const readiness = first!.healthcheck.test.slice(1);

    const members = [containers.run(0, first!.environment)];
    await poll(() => containers.isHealthy(0));
    assert.equal(await containers.isHealthy(0, readiness), false, "a lone member is live, but not ready");
    members.push(...others.map(({ environment }, at) => containers.run(at + 1, environment)));
    for (const at of members.keys()) await poll(() => containers.isHealthy(at, readiness));
    assert.equal(await containers.run(0, {}, "d-engine put a 1 --endpoints 127.0.0.1:2379 --timeout 60s".split(" ")).exited, 0);
    assert.equal(await (await fetch(containers.localize("http://127.0.0.1:2379/kv/a", 2))).text(), "1");
    await stop(members);
  },
);

test("the application's pods form a cluster, pass their probes, and scale to zero and back", asImageUser, async (context) => {
  const [container] = manifestsIn("app.yaml").find(({ spec }) => spec.template !== undefined)!.spec.template!.spec.containers;
  const containers = await Containers.create(context, "app", []);
  // A directory stands in for the bucket.
  const bucket = path.join(scratch!, "bucket");
  mkdirSync(bucket);
  chmodSync(bucket, 0o777);
  mkdirSync(containers.localize("/secrets", 0));
  writeFileSync(containers.localize("/secrets/join-key", 0), `${JOIN_KEY}\n`);
  const startPod = (at: number): CliProcess => {
    const variables = container.env.map(({ name, value = `app-${at}` }) => [name, value.replace(/^s3:.*/, `file://${bucket}`)]);
    return containers.run(at, { ...(Object.fromEntries(variables) as Record<string, string>), HOST: "0.0.0.0", PORT: "8080" });
  };
  const passes = async ({ httpGet }: Probe, at: number): Promise<boolean> => {
    const port = container.ports.find(({ name }) => name === httpGet.port)?.containerPort;
    return (await fetch(containers.localize(`http://0.0.0.0:${port}${httpGet.path}`, at)).catch(() => undefined))?.ok === true;
  };

  let visits = 0;
  const visit = async (at: number): Promise<void> => {
    await poll(() => passes(container.startupProbe, at));
    await poll(() => passes(container.readinessProbe, at));
    assert.deepEqual([await passes(container.livenessProbe, at), await containers.isHealthy(at)], [true, true]);
    // A request can time out on a busy machine, and may then have counted.
    const previous = visits;
    await poll(async () => {
      const response = await fetch(containers.localize("http://0.0.0.0:8080/visits", at), { method: "POST" });
      visits = Number(await response.text());
      return response.ok;
    });
    assert.ok(visits > previous, "the pods share one counter");
  };

  const pods = [0, 1, 2].map(startPod);
  for (const at of pods.keys()) await visit(at);
  for (const pod of pods) await stop([pod]);
  const next = startPod(3);
  await visit(3);
  await stop([next]);
});
