/** Identical replicas as processes, each on its own virtual host, with dnsmasq and SeaweedFS. */
import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import type { EngineOptions } from "d-engine";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { namespacesUnavailableReason } from "../chaos/namespace-network.ts";
import { NamespaceRouter } from "../chaos/namespaces.ts";
import { repoPath } from "../support/paths.ts";
import { S3_KEYS, seaweedArguments } from "../support/seaweedfs.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { expectServing, linesOf, stop, type ReplicaProcess } from "./discovery-replicas.ts";

const { S3_SEAWEEDFS, DNSMASQ } = process.env;
const skip =
  S3_SEAWEEDFS === undefined || DNSMASQ === undefined ? "requires SeaweedFS and dnsmasq" : await namespacesUnavailableReason();
const DNS_NAME = "app.default.svc.cluster.local";

interface Replica extends ReplicaProcess {
  readonly ip: string;
  readonly dataDir: string;
}

async function createDeployment(context: TestContext, kind: "bucket" | "dns") {
  const root = temporaryDirectory();
  const router = await NamespaceRouter.open();
  context.after(() => router.close());
  const services = await router.addMachine();
  const runService = (...command: readonly string[]): CliProcess =>
    new CliProcess(context, [], { command: [...services.namespace.launcher, "env", "--chdir", root, ...command] });
  mkdirSync(path.join(root, "store"));
  // SeaweedFS names sockets in /tmp after its ports, so fixed ones would collide with another run's, even in
  // another network namespace.
  const ports = await freePorts(8);
  runService(S3_SEAWEEDFS!, ...seaweedArguments(root, ports, services.ip));
  const endpoint = `http://${services.ip}:${ports[0]}`;
  const setup = runService(process.execPath, repoPath("test/interop/discovery-bucket-process.ts"), `${endpoint}/bucket`);
  assert.equal(await setup.exited, 0, setup.stderr);
  const [hosts, resolvConf] = [path.join(root, "hosts"), path.join(root, "resolv.conf")];
  writeFileSync(hosts, "");
  writeFileSync(resolvConf, `nameserver ${services.ip}\n`);
  const dns = runService(
    DNSMASQ!,
    "--no-daemon",
    "--conf-file=/dev/null",
    "--no-resolv",
    "--no-hosts",
    "--local=/local/",
    `--addn-hosts=${hosts}`,
  );
  await dns.waitForOutput(/started/);

  const url = `s3://bucket/app?endpoint=${endpoint}`;
  const all: Replica[] = [];
  /** Every replica gets a new host name and address. */
  const start = async (dataDirs: readonly (string | undefined)[]): Promise<readonly Replica[]> => {
    const machines = [];
    for (const _ of dataDirs) machines.push(await router.addMachine());
    await Promise.all(machines.map(({ namespace }) => namespace.run([`mount --bind ${resolvConf} /etc/resolv.conf`])));
    return machines.map(({ namespace, ip }, at) => {
      const name = `app-${all.length}`;
      const dataDir = dataDirs[at] ?? path.join(root, name);
      const options: EngineOptions = {
        dataDir,
        role: "voter",
        discovery: kind === "dns" ? `dns:${DNS_NAME}` : url,
        peer: { joinKey: "k".repeat(32) },
        backup: { url },
        // An overloaded test machine needs longer than a production one.
        closeTimeoutMs: 60_000,
      };
      const named = ["unshare", "--uts", "sh", "-c", `hostname ${name} && exec "$@"`, "sh"];
      const program = new CliProcess(context, [JSON.stringify(options)], {
        command: [...namespace.launcher, ...named, process.execPath, repoPath("test/interop/discovery-process.ts")],
        environment: { AWS_ACCESS_KEY_ID: S3_KEYS.accessKeyId, AWS_SECRET_ACCESS_KEY: S3_KEYS.secretAccessKey },
      });
      all.push({ program, ip, dataDir });
      return all.at(-1)!;
    });
  };
  const publish = (replicas: readonly Replica[]): void => {
    writeFileSync(hosts, replicas.map(({ ip }) => `${ip} ${DNS_NAME}\n`).join(""));
    dns.child.kill("SIGHUP");
  };
  return { all, start, publish };
}

for (const kind of ["bucket", "dns"] as const) {
  /** @guarantee discovery */
  test(
    `replicas scale from 1 to 5, 2, 0 and 3 under load and lose nothing, with ${kind} discovery`,
    { skip },
    async (context) => {
      const { all, start, publish } = await createDeployment(context, kind);
      const first = await start([undefined]);
      publish(first);
      if (kind === "dns") {
        const [, command] = await first[0]!.program.waitForOutput(/exactly one replica: d-engine ([^"]*)"/);
        assert.equal(await new CliProcess(context, command!.split(" ")).exited, 0);
      }
      const cluster = await expectServing(first, []);

      let acknowledged = linesOf(all, "put");
      const added = await start([undefined, undefined, undefined, undefined]);
      // The answer is partial, and has replicas that are not members yet.
      publish([...first, ...added.slice(2)]);
      assert.equal(await expectServing(added, acknowledged), cluster);
      await first[0]!.program.waitForOutput(/"members":"(app-\d voter(, )?){5}"/);
      await stop([...first, ...added.slice(2)]);
      await added[0]!.program.waitForOutput(/"members":"app-1 voter, app-2 voter"/);
      await stop(added.slice(0, 2));

      // The answer is stale, and one replica has an old disk.
      acknowledged = linesOf(all, "put");
      const next = await start([undefined, first[0]!.dataDir, undefined]);
      const successor = await expectServing(next, acknowledged);
      assert.notEqual(successor, cluster);

      // All replicas are killed, and their disks come back at new addresses.
      for (const { program } of next) await program.waitForOutput(/"members":"(app-\d voter(, )?){3}"/);
      for (const { program } of next) program.child.kill("SIGKILL");
      for (const { program } of next) await program.exited;
      acknowledged = linesOf(all, "put");
      const moved = await start(next.map(({ dataDir }) => dataDir));
      publish(moved);
      assert.equal(await expectServing(moved, acknowledged), successor);
      await stop(moved);

      const tokens = [...linesOf(all, "token"), ...linesOf(all, "put").map((line) => line.split(" ")[1]!)];
      assert.equal(new Set(tokens).size, tokens.length, "a fencing token was issued twice");
      context.diagnostic(`${linesOf(all, "put").length} writes and ${linesOf(all, "token").length} locks`);
    },
  );
}

test("five replicas that start and stop together bootstrap once and seal once", { skip }, async (context) => {
  const { start } = await createDeployment(context, "bucket");
  const replicas = await start(Array.from({ length: 5 }, () => undefined));
  await expectServing(replicas, []);
  await stop(replicas);
  assert.equal(replicas.filter(({ program }) => program.stderr.includes("sealed the backup")).length, 1);
});
