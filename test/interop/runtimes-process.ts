/**
 * An application that runtimes.interop.test.ts runs on each runtime, from the installed package.
 * Its arguments are a scenario and three free addresses, or a directory. It must exit by itself.
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { cpSync, readFileSync, rmSync } from "node:fs";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { connect as connectTls } from "node:tls";
import { pathToFileURL } from "node:url";
import {
  connect,
  defineMachine,
  Engine,
  type ConnectTlsOptions,
  type EngineError,
  type PeerOptions,
  type PeerTlsOptions,
  type RemoteClient,
} from "d-engine";
import { serve, type ServeOptions } from "d-engine/server";

const [scenario = "", ...addresses] = process.argv.slice(2);
const PATIENT = { timeoutMs: 120_000 };
const OLD_KEY = "o".repeat(32);
const NEW_KEY = "n".repeat(32);
type Security = Omit<PeerOptions, "listen">;

const files = (name: string): PeerTlsOptions & { ca: string } => ({
  cert: `certs/${name}/cert.pem`,
  key: `certs/${name}/key.pem`,
  ca: "certs/member/ca.pem",
});

async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await condition())) await sleep(50);
}

function openMembers(settings: readonly Security[], lines: string[][] = []): Promise<Engine[]> {
  const bootstrap = Object.fromEntries(settings.map((_, i) => [`n${i}`, addresses[i]!]));
  rmSync("members", { recursive: true, force: true });
  return Promise.all(
    settings.map((security, i) =>
      Engine.open({
        ...PATIENT,
        name: `n${i}`,
        dataDir: `members/n${i}`,
        bootstrap,
        peer: { listen: addresses[i]!, ...security },
        log: (record) => (lines[i] ??= []).push(JSON.stringify(record)),
      }),
    ),
  );
}

const closeAll = (engines: readonly Engine[]): Promise<unknown> => Promise.all(engines.map((engine) => engine.close()));

/** Forms a cluster of three, and stops its leader. */
async function survivesFailover(...settings: readonly Security[]): Promise<void> {
  const members = await openMembers(settings);
  await Promise.all(members.map((member) => member.increment("count")));
  await members[0]!.put("large", new Uint8Array(1_000_000));
  let leader: Engine | undefined;
  await until(() => (leader = members.find((member) => member.isLeader())) !== undefined);
  await leader!.close();
  const [first, second] = members.filter((member) => member !== leader);
  assert.equal(await first!.increment("count"), 4);
  assert.equal((await second!.get("large"))?.value.length, 1_000_000);
  await closeAll(members);
}

/** Waits until the member has logged `problem` in each of these messages. The outsider must not be the one that rejects. */
async function rejects(
  member: Security,
  outsider: Security,
  problem: RegExp,
  messages = ["rejected", "waiting for"],
): Promise<void> {
  const lines: string[][] = [[], []];
  const engines = await openMembers([member, outsider], lines);
  const hasLogged = (message: string): boolean => lines[0]!.some((line) => line.includes(message) && problem.test(line));
  await until(() => messages.every(hasLogged));
  assert.ok(engines.every((engine) => !engine.health().ready));
  await closeAll(engines);
}

async function serving(options: ServeOptions, body: (address: string, engine: Engine) => Promise<void>): Promise<void> {
  const engine = await Engine.open({ ...PATIENT, dataDir: "memory:" });
  const server = await serve(engine, { listen: addresses[0]!, ...options });
  await body(addresses[0]!, engine);
  await server.close();
  await engine.close();
}

/** Resolves to whether a client with these settings can write. */
async function canWrite(endpoint: string, tls: ConnectTlsOptions): Promise<boolean> {
  const client = await connect({ ...PATIENT, endpoints: [endpoint], tls, connectTimeoutMs: 2_000 }).catch((error: unknown) => {
    assert.equal((error as { code?: string }).code, "UNAVAILABLE");
  });
  await client?.put("a", "1");
  await client?.close();
  return client !== undefined;
}

const SCENARIOS: Readonly<Record<string, () => Promise<void>>> = {
  async single() {
    const backup = { url: pathToFileURL("bucket").href, encryptionKey: OLD_KEY };
    // close() must not depend on its timeout.
    const engine = await Engine.open({ ...PATIENT, backup, closeTimeoutMs: 3_600_000 });
    await Promise.all(Array.from({ length: 2_000 }, (_, i) => engine.put(`key/${i}`, "value")));
    await engine.withLock("lock", () => {});
    await new Promise((resolve) => engine.schedule("job", "* * * * * *", resolve));
    await Engine.restore({ from: engine.maintenance.snapshot(), dataDir: "from-snapshot" });
    await engine.close();
    await Engine.restore({ from: backup, dataDir: "from-bucket" });
    for (const dataDir of [undefined, "from-snapshot", "from-bucket"]) {
      const reopened = await Engine.open({ ...PATIENT, dataDir });
      assert.equal((await reopened.range({ prefix: "key/" })).count, 2_000);
      await reopened.close();
    }
    (await Engine.open()).unref();
  },

  /** The test starts two of these on one directory, and kills the first. */
  async replica() {
    const engine = await Engine.open({
      ...PATIENT,
      dataDir: addresses[0]!,
      log: (record) => void process.stdout.write(`${JSON.stringify(record)}\n`),
    });
    process.stdout.write(`count ${await engine.increment("count")}\n`);
    await engine.lock("lock", { timeoutMs: Infinity, leaseTtlMs: 3_600_000 });
    process.stdout.write(`locked ${await engine.increment("count")}\n`);
    await once(process.stdin.resume(), "end");
    await engine.close();
  },

  /** Adds three visits to a state machine, and prints the hash of its snapshot. */
  async machine() {
    const visits = defineMachine({
      name: "visits",
      initial: { byNumber: new Map<bigint, { at: Date; tags: Set<string>; bytes: Uint8Array; ratio: number }>() },
      commands: {
        add({ byNumber }, isRejected: boolean) {
          const n = byNumber.size;
          byNumber.set(BigInt(n), { at: new Date(n), tags: new Set(["é"]), bytes: Uint8Array.of(n, 255), ratio: 1e21 / (n + 3) });
          if (isRejected) throw new RangeError("rejected");
          return byNumber.size;
        },
      },
    });
    const engine = await Engine.open({ ...PATIENT, dataDir: addresses[0]! });
    const machine = await engine.machine(visits);
    await assert.rejects(machine.execute("add", true), RangeError);
    while ((await machine.execute("add", false)) % 3 !== 0);
    await machine.close();
    const manifest = await engine.get("__d-engine/machines/visits/control/machine-manifest");
    const first = await (await engine.machine(visits)).query(({ byNumber }) => byNumber.get(1n));
    assert.deepEqual(first, { at: new Date(1), tags: new Set(["é"]), bytes: Uint8Array.of(1, 255), ratio: 2.5e20 });
    process.stdout.write(`${(JSON.parse(manifest!.text()) as { sha256: string }).sha256}\n`);
    await engine.close();
  },

  async exit() {
    // With `exclusive`, nothing but the previous run's exit can have released the lock.
    const engine = await Engine.open({ ...PATIENT, dataDir: addresses[0]!, exclusive: true });
    const { signal } = await engine.lock("lock", { timeoutMs: 10_000, leaseTtlMs: 3_600_000 });
    signal.addEventListener("abort", () => process.stdout.write("aborted\n"));
    process.exit(7);
  },

  async cluster() {
    // The members are in the middle of a key rotation.
    await survivesFailover({ joinKey: [OLD_KEY, NEW_KEY] }, { joinKey: [NEW_KEY, OLD_KEY] }, { joinKey: [NEW_KEY, OLD_KEY] });
    await survivesFailover(...addresses.map(() => ({ tls: files("member") })));
  },

  async discovery() {
    const url = pathToFileURL("bucket").href;
    rmSync("members", { recursive: true, force: true });
    const open = (slot: number, discovery: string): Promise<Engine> =>
      Engine.open({
        ...PATIENT,
        dataDir: `members/${slot}`,
        discovery,
        backup: { url },
        peer: { listen: addresses[slot]!, joinKey: OLD_KEY },
        closeTimeoutMs: PATIENT.timeoutMs,
      });
    const replicas = await Promise.all([open(0, url), open(1, url)]);
    await Promise.all(replicas.map((replica) => replica.increment("count")));
    await closeAll(replicas);
    const successor = await open(2, url);
    const joiner = await open(0, `dns:localhost:${addresses[2]!.split(":")[1]}`);
    assert.equal(await joiner.increment("count"), 3);
    assert.deepEqual([joiner.clusterId === successor.clusterId, joiner.clusterId === replicas[0].clusterId], [true, false]);
    await closeAll([successor, joiner]);
  },

  /** The test runs this and the next on different runtimes, and kills this one. */
  async seed() {
    await Engine.open({ dataDir: `seed-${process.pid}`, bootstrap: true, peer: { listen: addresses[0]!, joinKey: OLD_KEY } });
    process.stdout.write("listening\n");
  },

  async joiner() {
    const peer = { listen: addresses[0]!, joinKey: OLD_KEY };
    const engine = await Engine.open({ name: "joiner", dataDir: `joiner-${process.pid}`, peer, join: [addresses[1]!] });
    await until(() => JSON.stringify(engine.health()).includes("join key"));
    process.stdout.write(`health ${JSON.stringify(engine.health())}\n`);
    await engine
      .put("a", "", { timeoutMs: 200 })
      .catch((error: EngineError) => process.stdout.write(`${error.code} ${error.message}\n`));
    await engine.close();
  },

  async outsiders() {
    const unverified = (name: string): Security => ({ tls: { ...files(name), rejectUnauthorized: false }, insecure: true });
    // This outsider trusts the member's key, but presents another. On Node.js, accepting a connection proves that it has the key.
    const isNode = !("Bun" in globalThis || "Deno" in globalThis);
    await rejects({ joinKey: OLD_KEY }, { joinKey: [NEW_KEY, OLD_KEY] }, /join key/, isNode ? ["rejected"] : undefined);
    await rejects({ joinKey: OLD_KEY }, unverified("member"), /join key/);
    await rejects({ tls: files("member") }, unverified("foreign"), /trusted CA/);
    await rejects({ tls: { ...files("member"), certNames: ["member"] } }, unverified("other"), /common name is not allowed/);
  },

  server: () =>
    serving({ serverThreads: 2 }, async (address, engine) => {
      await engine.put("a", "1");
      assert.equal(await (await fetch(`http://${address}/kv/a`)).text(), "1");
      await engine.auth.addUser({ name: "root", password: "secret", roles: ["root"] });
      await engine.auth.enable();
      const login = (password: string): Promise<RemoteClient> =>
        connect({ ...PATIENT, connectTimeoutMs: PATIENT.timeoutMs, endpoints: [address], auth: { username: "root", password } });
      await assert.rejects(login("wrong"), { code: "UNAUTHENTICATED" });
      const client = await login("secret");
      const watch = client.watch("a");
      await watch.ready();
      await client.withLock("lock", () => client.put("a", "2"));
      assert.equal((await watch[Symbol.asyncIterator]().next()).value?.kind, "events");
      await client.close();
    }),

  async tls() {
    cpSync("certs/member", "certs/served", { recursive: true });
    await serving({ tls: { ...files("served"), requireClientCert: true, certNames: ["member", "foreign"] } }, async (address) => {
      await until(() => canWrite(address, files("member")));
      const clients = [
        { ca: files("member").ca },
        files("foreign"),
        files("other"),
        { ...files("member"), ca: "certs/foreign/ca.pem" },
      ];
      assert.deepEqual(await Promise.all(clients.map((tls) => canWrite(address, tls))), [false, false, false, false]);

      cpSync("certs/other", "certs/served", { recursive: true });
      await until(async () => {
        const { cert, key, ca } = files("member") as Record<"cert" | "key" | "ca", string>;
        const pem = { cert: readFileSync(cert), key: readFileSync(key), ca: readFileSync(ca) };
        const socket = connectTls({ host: "127.0.0.1", port: Number(address.split(":")[1]), ...pem });
        await once(socket, "secureConnect");
        const { CN } = socket.getPeerCertificate().subject;
        socket.destroy();
        return CN === "other";
      });
    });
  },

  /** Deno must reject these rules, and the other runtimes must enforce them. */
  async altNames() {
    for (const rule of [{ certHosts: ["elsewhere"] }, { certUris: ["spiffe://example.org/*"] }]) {
      const engine = await Engine.open({ dataDir: "memory:" });
      const served = serve(engine, { listen: addresses[0]!, tls: { ...files("member"), requireClientCert: true, ...rule } });
      if ("Deno" in globalThis) await assert.rejects(served, { code: "UNSUPPORTED" });
      else
        await served.then(async (server) => {
          assert.equal(await canWrite(addresses[0]!, files("member")), false);
          await server.close();
        });
      await engine.close();
    }
  },

  async revocation() {
    const tls = { ...files("member"), requireClientCert: true, crl: "other.crl" };
    await serving({ tls }, async (address) => {
      await until(() => canWrite(address, files("member")));
      assert.equal(await canWrite(address, files("other")), false);
    });
  },
};

await SCENARIOS[scenario]!();
process.stdout.write("passed\n");
