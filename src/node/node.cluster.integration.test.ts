import assert from "node:assert/strict";
import { readdirSync, renameSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import type { EmbeddedEngine } from "../engine/embedded-engine.ts";
import { clientSuite } from "../client/test/client-suite.ts";
import { createNodeFileSystem } from "../host/files/node-file-system.ts";
import { until } from "../host/test/until.ts";
import { Engine, EngineError, type EngineOptions, type LogRecord } from "../index.ts";
import { loadIdentity, saveIdentity } from "../storage/identity-file.ts";
import { encodeFrame } from "../transport/frame.ts";
import { encodeRejection } from "../transport/control-frames.ts";
import { OTHER_HOST_TLS, MEMBER_TLS } from "../transport/test/certificates.ts";
import { decodeIdentity, encodeIdentity } from "./membership/identity/identity.ts";
import { LocalCluster } from "./test/local-cluster.ts";

/** The code that a call gets depends on how long its node has been without a quorum. */
const NO_MAJORITY = { code: /^(TIMEOUT|UNAVAILABLE)$/, message: /no (response from a )?(leader|quorum)/ };

const names = ["n1", "n2", "n3"];

/** @guarantee wiped-voters */
test("three members bootstrap a cluster, and each serves every call", async () => {
  const cluster = await LocalCluster.create(names);
  try {
    const engines = await cluster.openAll();
    await Promise.all(engines.map((engine) => engine.waitReady({ timeoutMs: 30_000 })));
    assert.equal(new Set(engines.map(({ clusterId }) => clusterId)).size, 1);
    assert.equal(new Set(engines.map(({ memberId }) => memberId)).size, 3);
    for (const engine of engines) {
      const { revision } = await engine.put(`from/${engine.name}`, "x");
      for (const reader of engines) {
        assert.equal(
          (await reader.get(`from/${engine.name}`))?.modRevision,
          revision,
          "a linearizable read sees every acknowledged write of any member",
        );
      }
    }
    const { members, leader } = await engines[0]!.listMembers();
    assert.deepEqual(members.map(({ name }) => name).sort(), names);
    assert.equal(leader, (await cluster.leader()).memberId);
  } finally {
    await cluster.destroy();
  }
});

/** @guarantee linearizability */
test("a follower passes the client suite", async () => {
  const cluster = await LocalCluster.create(names);
  try {
    const engines = await cluster.openAll();
    await Promise.all(engines.map((engine) => engine.waitReady({ timeoutMs: 30_000 })));
    const leader = await cluster.leader();
    const follower = engines.find((engine) => engine !== leader)!;
    for (const { name, run } of clientSuite) {
      await run(follower).catch((error: unknown) => {
        throw new Error(`${name}: ${String(error)}`, { cause: error });
      });
    }
  } finally {
    await cluster.destroy();
  }
});

/**
 * @guarantee at-most-once-writes
 *
 * A write is applied at most once, and errors report what is known.
 *
 * A member may have to repropose a write because it was forwarded or because the leader was lost, but does so
 * only when it is certain that the original proposal can never be applied. A write is therefore applied at most
 * once, and the caller gets a normal response across a leader change. If a write rejects, `mayHaveApplied:
 * false` guarantees that it was not applied and never will be, and `true` means that the outcome is unknown.
 *
 * If a member installs a snapshot while writes are in flight, the log cannot show whether the snapshot includes
 * them. Each member therefore assigns its callers' writes sequence numbers in its own session, which is part of
 * the replicated state, and reproposes them with the same numbers for deduplication. A write that had not been
 * applied is applied then, and one that had been returns its original result. This also works across leader
 * changes and restarts of other members.
 *
 * - A session is opened by the member's first write, and a reopened member starts a new one. A cluster restored
 *   from a backup has no sessions.
 * - A session has at most 16,384 outstanding writes, and expires after 120 s of inactivity.
 * - The cluster caches the revision and outcome of each write until its response has been delivered. It also
 *   caches the result if that is at most 4 MiB, excluding large values, which are read from history instead.
 *   Results of more than 7 KiB in one batch share the 4 MiB. A write that returns a whole range always ends its
 *   batch.
 * - A cluster has at most 4,096 sessions, with a combined limit of 4,194,304 outstanding writes (up to 48 MiB)
 *   and 64 MiB of cached responses. Beyond that, the oldest responses are evicted. A quarter of the sessions and
 *   outstanding writes is reserved for members and unavailable to remote clients.
 * - If a write is retried and its result was too large to cache, has been evicted, or refers to compacted
 *   values, it rejects with OVERLOADED, `mayHaveApplied: true`, and the revision at which it was applied. For a
 *   transaction whose executed branch contains no writes, `mayHaveApplied` is `false`.
 * - A write that is outside its session's window, or whose session has ended, is never applied. It rejects with
 *   REJECTED and `mayHaveApplied: true`.
 *
 * Exceptions:
 *
 * - If the member's process exits while a write is in flight, the outcome is unknown (`true`). A new process has
 *   a new session, so a retry is not deduplicated. Where that matters, make the write idempotent with
 *   `compareAndSwap` or a transaction.
 * - The outcome may also be unknown if a member installs a snapshot before its session is open, or while more
 *   than 16,384 writes are in flight.
 */
test("writes continue across a leader change, and each is applied once", async () => {
  const cluster = await LocalCluster.create(names);
  try {
    const engines = await cluster.openAll();
    await Promise.all(engines.map((engine) => engine.waitReady({ timeoutMs: 30_000 })));
    const writer = engines[0]!;
    let acknowledged = 0;
    let stop = false;
    const writing = Promise.all(
      Array.from({ length: 10 }, async (_, c) => {
        for (let i = 0; !stop; i++) {
          assert.equal(
            await writer.compareAndSwap(`chain/${c}`, i === 0 ? undefined : String(i - 1), String(i)),
            true,
            "no write is lost or applied twice",
          );
          acknowledged++;
        }
      }),
    );
    for (let round = 0; round < 4; round++) {
      const before = acknowledged;
      while (acknowledged < before + 200) await new Promise((resolve) => setTimeout(resolve, 5));
      const leader = await cluster.leader();
      if (leader === writer) {
        while (acknowledged < before + 300) await new Promise((resolve) => setTimeout(resolve, 5));
        continue;
      }
      await cluster.close(leader.name);
      await cluster.open(leader.name);
    }
    stop = true;
    await writing;
  } finally {
    await cluster.destroy();
  }
});

/** @guarantee watches */
test("a member that was down catches up from a snapshot, and its watches are notified", async () => {
  const cluster = await LocalCluster.create(names, {
    minSnapshotLogBytes: 64 << 10,
    logSegmentBytes: 128 << 10,
    maxHistoryRevisions: 500,
  });
  try {
    const engines = await cluster.openAll();
    await Promise.all(engines.map((engine) => engine.waitReady({ timeoutMs: 30_000 })));
    await engines[0]!.put("before", "x");
    const leader = await cluster.leader();
    const offline = engines.find((engine) => engine !== leader)!.name;
    await cluster.close(offline);
    const value = "v".repeat(1_000);
    for (let round = 0; round < 20; round++)
      await Promise.all(Array.from({ length: 100 }, (_, i) => leader.put(`bulk/${i}`, `${round} ${value}`)));
    const first = "000000000001.log";
    // The store is written after the log, so the log is discarded slightly later.
    for (let i = 0; i < 20_000 && readdirSync(cluster.dataDir(leader.name)).includes(first); i++)
      await leader.put("bulk/0", `19 ${value}`);
    const files = readdirSync(cluster.dataDir(leader.name));
    assert.ok(
      !files.includes(first) && files.some((file) => file.startsWith("store-")),
      `the log was discarded up to the store's state: ${files.join(" ")}`,
    );
    const returned = await cluster.open(offline);
    const { revision } = await leader.put("after", "y");
    assert.equal((await returned.get("after", { consistency: "eventual", minRevision: revision }))?.text(), "y");
    assert.equal((await returned.get("before", { consistency: "eventual" }))?.text(), "x");
    assert.equal(await returned.count({ prefix: "bulk/" }, { consistency: "eventual" }), 100);
    // The state from the snapshot survives a restart.
    await cluster.close(offline);
    const reopened = await cluster.open(offline);
    assert.equal((await reopened.get("bulk/7"))?.text(), `19 ${value}`);
  } finally {
    await cluster.destroy();
  }
});

/** @guarantee identical-members */
test("a node that opens from its store and the subsequent log has every acknowledged write", async () => {
  const cluster = await LocalCluster.create(["n1"], {
    minSnapshotLogBytes: 32 << 10,
    logSegmentBytes: 64 << 10,
    maxHistoryRevisions: 200,
  });
  try {
    let engine = await cluster.open("n1");
    for (let round = 0; round < 5; round++) {
      for (let i = 0; i < 30; i++)
        await Promise.all(Array.from({ length: 10 }, (_, k) => engine.put(`k/${k}`, `${round}.${i} ${"z".repeat(500)}`)));
      const { revision } = await engine.put("round", String(round));
      await cluster.close("n1");
      engine = await cluster.open("n1");
      const kv = await engine.get("round");
      assert.equal(kv?.text(), String(round));
      assert.equal(kv?.modRevision, revision);
      assert.equal(await engine.count({ prefix: "k/" }), 10);
    }
    await assert.rejects(engine.range({ all: true }, { revision: 2 }), { code: "COMPACTED" });
    const watch = engine.watch({ all: true }, { fromRevision: 2 });
    await assert.rejects(
      watch[Symbol.asyncIterator]().next(),
      (error) => EngineError.is(error, "COMPACTED") && error.details.compactRevision > 2,
    );
    for await (const batch of engine.watch({ prefix: "round" }, { fromRevision: 2, ifCompacted: "reset" })) {
      assert.equal(batch.kind === "reset" && batch.kvs[0]?.text(), "4");
      break;
    }
  } finally {
    await cluster.destroy();
  }
});

/** @guarantee wiped-voters */
test("a member with a wiped disk is rejected when it returns under its old name", async () => {
  const cluster = await LocalCluster.create(names);
  try {
    const engines = await cluster.openAll();
    await Promise.all(engines.map((engine) => engine.waitReady({ timeoutMs: 30_000 })));
    await engines[0]!.put("a", "1");
    const reopenWiped = async (name: string): Promise<EmbeddedEngine> => {
      await cluster.close(name);
      rmSync(cluster.dataDir(name), { recursive: true });
      return cluster.open(name);
    };
    const third = await reopenWiped("n3");
    await assert.rejects(third.waitReady({ timeoutMs: 30_000 }), { code: "UNAVAILABLE" });
    assert.ok(third.state.kind === "failed" && third.state.error.code === "INCOMPATIBLE", JSON.stringify(third.state));
    await assert.rejects(third.put("b", "2"), { code: "UNAVAILABLE", mayHaveApplied: false });
    await cluster.close("n3");
    assert.equal((await engines[0]!.get("a"))?.text(), "1", "the other two keep serving");
    // Only n2 is left to reject n1. One rejection does not fail a member, but n1 still does not
    // participate.
    const first = await reopenWiped("n1");
    await assert.rejects(first.put("b", "2", { timeoutMs: 1_000 }), { code: "TIMEOUT", mayHaveApplied: false });
    assert.equal(first.state.kind, "starting");
    // Two of three members have lost their disks. The third must not serve, because it cannot know
    // whether its data is complete.
    await assert.rejects(engines[1]!.put("c", "3", { timeoutMs: 1_000 }), NO_MAJORITY);
  } finally {
    await cluster.destroy();
  }
});

/** @guarantee wiped-voters */
test("a new cluster with the same list rejects a member's directory from an earlier cluster, and both sides log why", async () => {
  const cluster = await LocalCluster.create(names);
  const records: LogRecord[] = [];
  const log = (record: LogRecord): void => void records.push(record);
  const openAll = async (): Promise<readonly EmbeddedEngine[]> => {
    const engines = await Promise.all(names.map((name) => cluster.open(name, { log })));
    await Promise.all(engines.map((engine) => engine.waitReady({ timeoutMs: 30_000 })));
    return engines;
  };
  const idsOf = (engines: readonly EmbeddedEngine[]): readonly string[] =>
    engines.flatMap(({ clusterId, memberId }) => [clusterId, memberId]);
  try {
    const before = await openAll();
    await before[0]!.put("a", "1");
    const old = idsOf(before);
    await Promise.all(names.map((name) => cluster.close(name)));
    const savedDir = `${cluster.dataDir("n3")}-of-before`;
    renameSync(cluster.dataDir("n3"), savedDir);
    for (const name of ["n1", "n2"]) rmSync(cluster.dataDir(name), { recursive: true });
    records.length = 0;
    const engines = await openAll();
    assert.equal(records.filter(({ message }) => message === "bootstrapped a new cluster: empty").length, 3);
    assert.equal(await engines[0]!.get("a"), undefined);
    assert.ok(
      idsOf(engines).every((id) => !old.includes(id)),
      "no ID is reused",
    );
    await cluster.close("n3");
    rmSync(cluster.dataDir("n3"), { recursive: true });
    renameSync(savedDir, cluster.dataDir("n3"));
    records.length = 0;
    const third = await cluster.open("n3", { log });
    const reportsFrom = (name: string): string =>
      records
        .filter(({ message, fields }) => message === "peer belongs to a different cluster" && fields["name"] === name)
        .map(({ fields }) => String(fields["peerReason"]))
        .join(" ");
    const { clusterId } = engines[0]!;
    const expectedReport = new RegExp(
      `member belongs to cluster ${clusterId}, bootstrapped with .*possibly an earlier cluster with the same members`,
    );
    while (reportsFrom("n1") === "" || !expectedReport.test(reportsFrom("n3")))
      await new Promise((resolve) => setTimeout(resolve, 20));
    assert.match(reportsFrom("n1"), new RegExp(`member of cluster ${old[0]}`));
    await engines[0]!.put("b", "2");
    await assert.rejects(third.get("a", { timeoutMs: 500 }), NO_MAJORITY);
    assert.equal(third.state.kind, "noQuorum");
  } finally {
    await cluster.destroy();
  }
});

/** @guarantee wiped-voters */
test("no member fails when an impostor at a dead member's address rejects the others", async () => {
  const cluster = await LocalCluster.create(names);
  const rejection = encodeFrame("control", [
    encodeRejection("incarnation: the cluster has recorded a different data directory for you"),
  ]);
  let rejections = 0;
  const impostor = createServer((socket) => {
    socket.on("error", () => {});
    socket.once("data", () => socket.end(rejection, () => rejections++));
  });
  try {
    const engines = await cluster.openAll();
    await Promise.all(engines.map((engine) => engine.waitReady({ timeoutMs: 30_000 })));
    await cluster.close("n3");
    await new Promise<void>((resolve) => impostor.listen(Number(cluster.bootstrap["n3"]!.split(":")[1]), "127.0.0.1", resolve));
    const [n1, n2] = engines as [EmbeddedEngine, EmbeddedEngine];
    for (let i = 0; rejections < 2; i++) await n1.put("a", String(i));
    await n2.put("b", "after both were refused");
    assert.deepEqual([n1.state.kind, n2.state.kind], ["ready", "ready"]);
    // Both members reconnect to the real member once it is back.
    await new Promise((resolve) => impostor.close(resolve));
    const n3 = await cluster.open("n3");
    assert.equal((await n3.get("b"))?.text(), "after both were refused");
  } finally {
    impostor.close();
    await cluster.destroy();
  }
});

test("a single-member cluster opened without a listener can add one later", async () => {
  const cluster = await LocalCluster.create(["n1"]);
  try {
    const dataDir = cluster.dataDir("n1");
    const first = await Engine.open({ dataDir, name: "n1", thread: "inline" });
    await first.put("a", "1");
    assert.equal((await first.listMembers()).members[0]?.peerAddress, "");
    await first.close();
    const second = await Engine.open({ dataDir, thread: "inline", peer: { listen: cluster.bootstrap["n1"]! } });
    assert.equal((await second.get("a"))?.text(), "1");
    for await (const { members } of second.watchMembers()) if (members[0]?.peerAddress === cluster.bootstrap["n1"]) break;
    await assert.rejects(
      Engine.open({ dataDir: "memory:", thread: "inline", bootstrap: true, peer: { listen: cluster.bootstrap["n1"]! } }),
      {
        code: "IN_USE",
      },
    );
    await second.close();
    const listen = cluster.bootstrap["n1"]!;
    const third = await Engine.open({ dataDir, thread: "inline", peer: { listen, advertise: "n1.test:2380", insecure: true } });
    for await (const { members } of third.watchMembers()) if (members[0]?.peerAddress === "n1.test:2380") break;
    await third.close();
    const fourth = await Engine.open({ dataDir, thread: "inline", peer: { listen } });
    for (const value of ["2", "3"]) await fourth.put("a", value);
    assert.equal(
      (await fourth.listMembers()).members[0]?.peerAddress,
      "n1.test:2380",
      "the advertised address needs to be set only once",
    );
    await fourth.close();
  } finally {
    await cluster.destroy();
  }
});

test("a member logs that its machine's address has changed", async (context) => {
  const cluster = await LocalCluster.create(["n1"]);
  context.after(() => cluster.destroy());
  const dataDir = cluster.dataDir("n1");
  const peer = { listen: cluster.bootstrap["n1"]!, advertise: "10.9.9.9:2380", insecure: true } as const;
  await (await Engine.open({ dataDir, thread: "inline", peer, bootstrap: true })).close();
  // Make the directory look as if its machine had the address 10.9.9.9.
  const files = createNodeFileSystem({ sync: true });
  const identity = decodeIdentity(loadIdentity(files, dataDir)!);
  saveIdentity(files, dataDir, encodeIdentity({ ...identity, advertised: { ...identity.advertised!, isLocal: true } }));
  const records: LogRecord[] = [];
  const engine = await Engine.open({ dataDir, thread: "inline", peer, log: (record) => records.push(record) });
  await engine.put("a", "1");
  await engine.close();
  const warning = records.find(({ message }) => message.startsWith("this member's advertised peer address no longer belongs"));
  assert.equal(warning?.fields["peerAddress"], "10.9.9.9:2380");
  assert.match(String(warning.fields["localAddresses"]), /127\.0\.0\.1/);
  await using moved = await Engine.open({ dataDir, thread: "inline", peer: { ...peer, advertise: peer.listen } });
  await until(async () => (await moved.listMembers()).members[0]?.peerAddress === peer.listen, 60_000);
});

test("every member accepts the largest possible request, even if the leader has a lower limit for its own callers", async () => {
  const cluster = await LocalCluster.create(names);
  try {
    const largeLimits = { limits: { maxRequestBytes: 16 << 20 }, electionTimeoutMs: 2_000, heartbeatMs: 100 };
    const opened = await Promise.all(
      names.map((name) => cluster.open(name, { ...largeLimits, ...(name === "n1" ? { limits: {} } : {}) })),
    );
    await Promise.all(opened.map((engine) => engine.waitReady({ timeoutMs: 30_000 })));
    const largest = new Uint8Array((16 << 20) - 100).fill(7);
    for (const engine of opened.slice(1)) {
      // These writes share one event-loop tick, so the largest request follows others that already
      // fill a batch.
      const small = Array.from({ length: 3 }, (_, i) => engine.put(`small/${i}`, new Uint8Array(300 << 10)));
      const { revision } = await engine.put("large", largest);
      await Promise.all(small);
      for (const reader of opened) {
        const kv = await reader.get("large", { consistency: "eventual", minRevision: revision });
        assert.equal(kv?.value.byteLength, largest.byteLength);
      }
    }
    await assert.rejects(opened[0]!.put("large", largest), { code: "INVALID_ARGUMENT" });
    // The large request does not block later writes.
    for (const engine of opened) await engine.put("after", engine.name);
  } finally {
    await cluster.destroy();
  }
});

test("a directory that has lost its log or its identity is rejected", async () => {
  const cluster = await LocalCluster.create(["n1"]);
  try {
    for (const missing of [/\.log$/, /^identity$/]) {
      const engine = await cluster.open("n1");
      await engine.put("a", "1");
      await cluster.close("n1");
      const directory = cluster.dataDir("n1");
      for (const file of readdirSync(directory)) if (missing.test(file)) rmSync(join(directory, file));
      await assert.rejects(cluster.open("n1"), { code: "CORRUPT" });
      await assert.rejects(cluster.open("n1"), { code: "CORRUPT" }, "the directory is rejected again");
      rmSync(directory, { recursive: true });
    }
  } finally {
    await cluster.destroy();
  }
});

test("members use mutual TLS, and one with a foreign certificate cannot join", async () => {
  const cluster = await LocalCluster.create(names);
  const peer = (name: string, { cert, key, ca, serverName }: typeof MEMBER_TLS): Partial<EngineOptions> => ({
    peer: { listen: cluster.bootstrap[name]!, tls: serverName === undefined ? { cert, key, ca } : { cert, key, ca, serverName } },
  });
  try {
    const [n1, n2] = await Promise.all(names.map((name) => cluster.open(name, peer(name, MEMBER_TLS))));
    await n1!.waitReady({ timeoutMs: 30_000 });
    const { revision } = await n1!.put("a", "over TLS");
    assert.equal((await n2!.get("a"))?.modRevision, revision);
    await cluster.close("n3");
    const untrusted = await cluster.open("n3", peer("n3", OTHER_HOST_TLS));
    await assert.rejects(untrusted.get("a", { timeoutMs: 1_000 }), NO_MAJORITY);
    assert.equal((await n1!.put("a", "the two go on")).revision, revision + 1);
  } finally {
    await cluster.destroy();
  }
});
