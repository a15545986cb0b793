/**
 * Follows the advice in the API's errors: each case makes a mistake, checks the message, does what
 * it says, and expects success. cli/advice.integration.test.ts does the same for the CLI. Advice that needs
 * more setup is tested with the feature that it concerns: finishUpgrade() in writes.level and upgrade,
 * cluster.repair() in data-check, a lost address in node.cluster, a foreign schedule record in schedule,
 * bundlers in next and toolchains, and the body limit of a proxy in connect.proxies.
 */
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { test } from "node:test";
import { z } from "zod";
import { until } from "../host/test/until.ts";
import { connect, Engine, type EngineOptions } from "../index.ts";
import { serve, type ServeOptions } from "../server/index.ts";
import { bytes, startServed } from "../server/test/wire.ts";
import { MEMBER_TLS } from "../transport/test/certificates.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { freeAddresses } from "../host/test/free-addresses.ts";

const QUICK = { thread: "inline", unsafeNoFsync: true, timeoutMs: 60_000 } as const;
const JOIN_KEY = "0123456789abcdef".repeat(4);

/** Each remedy is merged into the mistake. */
async function followAdvice<T extends object>(
  open: (options: T) => Promise<{ close(): Promise<void> }>,
  mistake: T,
  advice: RegExp,
  ...remedies: Partial<T>[]
): Promise<void> {
  await assert.rejects(open(mistake), advice);
  for (const remedy of remedies) await (await open({ ...mistake, ...remedy })).close();
}

test("the advice of Engine.open() about its options leads to an open engine", async () => {
  const listen = (await freeAddresses(["a"]))["a"]!;
  const open = (options: Partial<EngineOptions>): Promise<Engine> =>
    Engine.open({ dataDir: "memory:", bootstrap: true, ...QUICK, ...options });
  const wildcard = { listen: listen.replace("127.0.0.1", "0.0.0.0"), advertise: listen };
  const check = (...args: [Partial<EngineOptions>, RegExp, ...Partial<EngineOptions>[]]): Promise<void> =>
    followAdvice(open, ...args);
  await check(
    { peer: wildcard },
    /requires peer.tls, peer.joinKey \(D_ENGINE_PEER_JOIN_KEY\), or peer.insecure: true/,
    ...[{ tls: MEMBER_TLS }, { joinKey: JOIN_KEY }, { insecure: true } as const].map((extra) => ({
      peer: { ...wildcard, ...extra },
    })),
  );
  await check({ peer: { listen: wildcard.listen, insecure: true } }, /peer.advertise.*specify the address/, {
    peer: { ...wildcard, insecure: true },
  });
  const unverified = { listen, tls: { ...MEMBER_TLS, rejectUnauthorized: false } };
  await check({ peer: unverified }, /requires peer.insecure: true/, { peer: { ...unverified, insecure: true } });
  await check({ peer: { listen, tls: MEMBER_TLS, joinKey: JOIN_KEY } }, /specify only one/, {
    peer: { listen, joinKey: JOIN_KEY },
  });
  await check({ peer: { listen, joinKey: "short" } }, /openssl rand -hex 32/, { peer: { listen, joinKey: `${JOIN_KEY}\n` } });
  await check({ heartbeatMs: 1_000, electionTimeoutMs: 1_000 }, /at least three times heartbeatMs/, { electionTimeoutMs: 3_000 });
});

test("the advice of Engine.open() about bootstrapping and data directories leads to an open engine", async () => {
  const directory = temporaryDirectory();
  const { a, b, c } = (await freeAddresses(["a", "b", "c"])) as Record<"a" | "b" | "c", string>;
  let count = 0;
  const open = (options: Partial<EngineOptions>): Promise<Engine> =>
    Engine.open({ dataDir: `${directory}/${count++}`, ...QUICK, ...options });
  const check = (...args: [Partial<EngineOptions>, RegExp, ...Partial<EngineOptions>[]]): Promise<void> =>
    followAdvice(open, ...args);
  const [bootstrap, peer] = [{ a, b }, { listen: a }];
  await check({ join: [b] }, /peer.listen is required/, { peer });
  await check({ bootstrap, name: "a" }, /peer.listen is required/, { peer });
  await check({ bootstrap, peer }, /name: must be one of the members in `bootstrap`: a, b/, { name: "a" });
  await check(
    { bootstrap, name: "a", peer: { listen: c } },
    /listen on that address, or set peer.advertise.*omit `bootstrap`/,
    { peer },
    { peer: { listen: c, advertise: a } },
    { bootstrap: true },
  );
  await check({ peer }, /describe no cluster.*set `bootstrap` to true/, { bootstrap: true }, { join: [b] });
  await check({ peer, name: "a", bootstrap: { a, b: "0.0.0.0:1" } }, /no cluster can ever form/, { bootstrap });
  await check({ peer, join: [a] }, /no cluster can ever form/, { join: [b] }, { join: undefined, bootstrap: true });
  await check(
    { peer, ifWiped: "replace" },
    /`join`.*start once without ifWiped/,
    { join: [b] },
    { ifWiped: undefined, bootstrap: true },
  );
  const dataDir = `${directory}/kept`;
  await (await open({ dataDir, name: "a" })).close();
  await check(
    { dataDir, name: "b" },
    /under its own name, or give b a separate directory/,
    { name: "a" },
    { dataDir: `${directory}/own` },
  );
  const emptyDir = { dataDir: `${directory}/empty` };
  const joining = { dataDir, name: "a", peer, join: [b] };
  await check(joining, /cluster of its own.*use an empty directory.*remove `join`/, emptyDir, { join: undefined });
  await check({ ...joining, join: undefined, bootstrap }, /omit the list/, { bootstrap: undefined }, { bootstrap: { a } });
  const unformed = { dataDir: `${directory}/unformed`, name: "a", peer };
  await (await open({ ...unformed, bootstrap })).close();
  await assert.rejects(open({ ...unformed, bootstrap: { a } }), /empty the directory/);
  rmSync(unformed.dataDir, { recursive: true });
  await using alone = await open({ ...unformed, bootstrap: { a } });
  await alone.put("k", "v");
});

test("the advice about the directory of another cluster leads to an open engine", async () => {
  const directory = temporaryDirectory();
  const { a, b, c } = (await freeAddresses(["a", "b", "c"])) as Record<"a" | "b" | "c", string>;
  const open = (options: Partial<EngineOptions>): Promise<Engine> =>
    Engine.open({ dataDir: `${directory}/a`, name: "a", peer: { listen: a }, bootstrap: { a, b }, ...QUICK, ...options });
  await using _other = await open({ dataDir: `${directory}/b`, name: "b", peer: { listen: b } });
  await using first = await open({});
  await first.put("k", "v");
  await first.close();
  await followAdvice<Partial<EngineOptions>>(
    open,
    { bootstrap: { a, c } },
    /different cluster.*its own list or none, or choose another directory/,
    { bootstrap: { a, b } },
    { bootstrap: undefined },
    { dataDir: `${directory}/new` },
  );
});

test("a transaction whose response is too large succeeds with a limit, and its range with RangeStream", async (context) => {
  const { client, engine } = await startServed(context, {}, QUICK);
  await engine.put("a", "small");
  await engine.put("b", new Uint8Array(1 << 20));
  const range = { key: bytes("a"), range_end: bytes("c") };
  const txn = (limit: number) =>
    client.call("etcdserverpb.KV", "Txn", {
      success: Array.from({ length: 65 }, () => ({ request_range: { ...range, limit } })),
    });
  await assert.rejects(txn(0), /set a limit, or use RangeStream/);
  assert.equal((await txn(1)).responses.length, 65);
  let streamed = 0;
  for await (const part of client.serverStream("etcdserverpb.KV", "RangeStream", range))
    streamed += part.range_response!.kvs.length;
  assert.equal(streamed, 2);
});

test("a node that joins under the name of a wiped member is told of ifWiped, and that admits it", async (context) => {
  const directory = temporaryDirectory();
  const bootstrap = await freeAddresses(["a", "b", "c"]);
  const open = async (name: string, extra: Partial<EngineOptions>): Promise<Engine> => {
    const engine = await Engine.open({
      dataDir: `${directory}/${name}`,
      name,
      peer: { listen: bootstrap[name]! },
      ...QUICK,
      ...extra,
    });
    context.after(() => engine.close());
    return engine;
  };
  const members = await Promise.all(["a", "b", "c"].map((name) => open(name, { bootstrap })));
  await Promise.all(members.map((engine) => engine.waitReady()));
  await members[2]!.close();
  rmSync(`${directory}/c`, { recursive: true });
  let logged = "";
  const join = [bootstrap["a"]!];
  const rejected = await open("c", { join, log: (record) => void (logged += JSON.stringify(record)) });
  await until(() => /if its disk is lost, set ifWiped/.test(logged), 60_000);
  await rejected.close();
  const replacement = await open("c", { join, ifWiped: "replace" });
  await replacement.put("k", "v");
  await Promise.all([...members, replacement].map((engine) => engine.close()));
});

test("the advice of serve() and connect() leads to success", async () => {
  await using engine = await Engine.open({ dataDir: "memory:", ...QUICK });
  const { ca, cert, key } = MEMBER_TLS as Record<"ca" | "cert" | "key", string>;
  const check = (...args: [ServeOptions, RegExp, ...ServeOptions[]]): Promise<void> =>
    followAdvice<ServeOptions>((options) => serve(engine, { listen: "127.0.0.1:0", serverThreads: 1, ...options }), ...args);
  await check({ listen: "0.0.0.0:0" }, /set tls, or insecure: true/, { tls: { cert, key } }, { insecure: true });
  await check({ tls: { cert, key, requireClientCert: true } }, /tls.ca: required with tls.requireClientCert/, {
    tls: { ca, cert, key, requireClientCert: true },
  });
  await check({ tls: { ca, cert, key, certNames: ["a"] } }, /requireClientCert: must be true/, {
    tls: { ca, cert, key, certNames: ["a"], requireClientCert: true },
  });

  await using server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
  await assert.rejects(connect(server.addresses as never), /use \{ endpoints: \[...\] \}/);
  const options = { endpoints: [`http://ann:secret@${server.addresses[0]}`], connectTimeoutMs: 30_000 };
  await assert.rejects(connect(options), /pass credentials as options/);
  await (await connect({ ...options, endpoints: server.addresses, auth: { username: "ann", password: "secret" } })).close();
});

test("the advice of calls leads to success", async () => {
  const [large, many] = ["x".repeat(2 << 20), { success: Array.from({ length: 200 }, (_, i) => ({ put: `k${i}`, value: "" })) }];
  await using strict = await Engine.open({ dataDir: "memory:", ...QUICK, limits: { maxTxnOps: 128 } });
  await assert.rejects(strict.put("k", large), /limits.maxRequestBytes/);
  await assert.rejects(strict.txn(many), /limits.maxTxnOps/);
  await using engine = await Engine.open({ dataDir: "memory:", ...QUICK, limits: { maxRequestBytes: 3 << 20, maxTxnOps: 200 } });
  await engine.txn(many);
  for (let i = 0; i < 33; i++) await engine.put(`large/${i}`, large);
  await assert.rejects(engine.range({ prefix: "large/" }), /set a limit, or use scan\(\)/);
  assert.equal((await engine.range({ prefix: "large/" }, { limit: 2 })).kvs.length, 2);
  let scanned = 0;
  for await (const _ of engine.scan({ prefix: "large/" })) scanned++;
  assert.equal(scanned, 33);

  await assert.rejects(engine.count({} as never), /use \{ all: true \} to select all keys/);
  await assert.rejects(engine.count({ start: "a", end: undefined } as never), /omit it/);
  assert.equal(await engine.count({ all: true }), await engine.count({ start: "a" }));

  await engine.put("lists/a", JSON.stringify([{ n: 1, newer: true }]));
  const [stripping, keeping] = [z.object({ n: z.number() }), z.looseObject({ n: z.number() })].map((item) =>
    engine.collection("lists", { schema: z.array(item) }),
  );
  const increment = (list: { n: number }[] | undefined): { n: number }[] => list!.map((item) => ({ ...item, n: item.n + 1 }));
  await assert.rejects(stripping!.update("a", increment), /keep unknown fields, or replace the whole document with put/);
  await keeping!.update("a", increment);
  await stripping!.put("a", [{ n: 3 }]);
});
