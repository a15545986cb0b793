/**
 * Tests inconsistent bootstrap lists, addresses and directories, and what a member logs while
 * waiting for its peers.
 */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { EngineError } from "../errors.ts";
import { LocalCluster } from "../node/test/local-cluster.ts";
import type { EngineOptions } from "./engine-options.ts";
import { resolveOptions } from "./resolve-options.ts";
import type { LogRecord } from "../client/settings.ts";
import { openEngine } from "../open/open-engine.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { IS_WINDOWS, uncreatableDirectory } from "../../test/support/platform.ts";

const directory = temporaryDirectory();

const isInvalid = (argument: string, message: RegExp) => (error: unknown) => {
  assert.ok(EngineError.is(error, "INVALID_ARGUMENT"), String(error));
  assert.equal(error.details.argument, argument);
  assert.match(error.message, message);
  assert.equal(error.mayHaveApplied, false);
  return true;
};

const list = { n1: "10.0.0.1:2380", n2: "10.0.0.2:2380" };

function resolveWithAddress(listen: string, advertise: string | undefined, bootstrapAddress: string): () => void {
  return () =>
    resolveOptions({
      dataDir: "memory:",
      name: "n1",
      peer: { listen, insecure: true, ...(advertise === undefined ? {} : { advertise }) },
      bootstrap: { ...list, n1: bootstrapAddress },
    });
}

test("a member whose address differs from its bootstrap entry is rejected, and the error says what to change", () => {
  assert.throws(
    resolveWithAddress("10.0.0.1:2381", undefined, list.n1),
    isInvalid("peer.listen", /10\.0\.0\.1:2381 does not match 10\.0\.0\.1:2380, which `bootstrap` lists for n1/),
  );
  assert.throws(
    resolveWithAddress("10.0.0.9:2380", undefined, list.n1),
    isInvalid("peer.listen", /peer\.advertise: "10\.0\.0\.1:2380"/),
  );
  assert.throws(resolveWithAddress("127.0.0.1:2380", undefined, list.n1), isInvalid("peer.listen", /listen on that address/));
  assert.throws(resolveWithAddress("10.0.0.1:0", undefined, list.n1), isInvalid("peer.listen", /listen on that address/));
  assert.throws(resolveWithAddress("0.0.0.0:2380", "10.0.0.9:2380", list.n1), isInvalid("peer.advertise", /make them the same/));
  assert.throws(
    resolveWithAddress("0.0.0.0:2380", "other.example:2380", "db.example:2380"),
    isInvalid("peer.advertise", /make them the same/),
  );
});

test("a member can listen on its bootstrap address, a wildcard, or an address that a host name may resolve to", () => {
  resolveWithAddress("10.0.0.1:2380", undefined, list.n1)();
  resolveWithAddress("0.0.0.0:9999", "10.0.0.1:2380", list.n1)();
  resolveWithAddress("10.0.0.1:2380", undefined, "db-1.example:2380")();
  resolveWithAddress("localhost:2380", undefined, "127.0.0.1:2380")();
  resolveWithAddress("0.0.0.0:2380", "DB-1.example:2380", "db-1.example:2380")();
});

test("an error for an option of the wrong type describes the value", () => {
  const resolveWith = (options: object) => () => resolveOptions({ dataDir: "memory:", ...options } as EngineOptions);
  assert.throws(
    resolveWith({ bootstrap: ["10.0.0.1:2380"] }),
    isInvalid("bootstrap", /must be \{ name: "host:port", \.\.\. \} or true, got an array/),
  );
  assert.throws(resolveWith({ bootstrap: "n1" }), isInvalid("bootstrap", /got "n1"/));
  assert.throws(
    resolveWith({ name: "n1", bootstrap: { n1: {} } }),
    isInvalid("bootstrap", /address of n1 must be "host:port", got an object/),
  );
  assert.throws(resolveWith({ name: [] }), isInvalid("name", /got an array/));
});

test("a dataDir that is a file is rejected", async () => {
  const file = join(directory, "file");
  writeFileSync(file, "");
  for (const dataDir of [file, pathToFileURL(file)]) {
    for (const thread of ["worker", "inline"] as const)
      await assert.rejects(openEngine({ dataDir, thread }), isInvalid("dataDir", /is a file, not a directory/));
  }
  await assert.rejects(openEngine({ dataDir: join(file, "below") }), isInvalid("dataDir", /one of its parents is a file/));
});

test("a dataDir that cannot be created is rejected", async () => {
  const expected = IS_WINDOWS ? /is on a drive that does not exist/ : /missing.data/;
  await assert.rejects(openEngine({ dataDir: uncreatableDirectory() }), expected);
});

test("the error for an invalid ttlMs includes the value", async () => {
  const engine = await openEngine({ dataDir: "memory:", thread: "inline" });
  await assert.rejects(engine.put("a", "1", { ttlMs: 0 }), isInvalid("ttlMs", /must be an integer from 1 to \d+, got number 0/));
  await assert.rejects(engine.put("a", "1", { ttlMs: 1.5 }), isInvalid("ttlMs", /got number 1\.5/));
  await assert.rejects(engine.compareAndSwap("a", undefined, "1", { ttlMs: -1 }), isInvalid("ttlMs", /got number -1/));
  await engine.close();
});

test("a read that times out waiting for a revision reports that revision and the node's own", async () => {
  const engine = await openEngine({ dataDir: "memory:", thread: "inline" });
  const { revision } = await engine.put("a", "1");
  for (const consistency of ["linearizable", "eventual"] as const) {
    await assert.rejects(engine.get("a", { minRevision: 99, consistency, timeoutMs: 50 }), (error) => {
      assert.ok(EngineError.is(error, "TIMEOUT"), String(error));
      assert.match(error.message, new RegExp(`did not reach revision 99 .* it is at revision ${revision}`));
      assert.equal(error.details.waitedFor, "queue");
      return true;
    });
  }
  await engine.close();
});

/** Resolves with the first matching log record. */
function awaitLogRecord(matches: (record: LogRecord) => boolean): {
  readonly log: (record: LogRecord) => void;
  readonly matched: Promise<LogRecord>;
} {
  const { promise: matched, resolve } = Promise.withResolvers<LogRecord>();
  return {
    log: (record) => {
      if (matches(record)) resolve(record);
    },
    matched,
  };
}

test("a member that listens for peers warns once when it bootstraps a single-member cluster", async () => {
  const records: LogRecord[] = [];
  const dataDir = join(directory, "alone");
  const open = (): ReturnType<typeof openEngine> =>
    openEngine({ dataDir, name: "n1", peer: { listen: "127.0.0.1:0" }, thread: "inline", log: (record) => records.push(record) });
  const engine = await open();
  await engine.put("a", "1");
  const warnings = (): readonly LogRecord[] =>
    records.filter(({ message }) => message.startsWith("bootstrapped a single-node cluster"));
  assert.equal(warnings().length, 1);
  assert.equal(warnings()[0]?.level, "warn");
  await engine.close();
  const reopened = await open();
  await reopened.put("a", "1");
  await reopened.close();
  assert.equal(warnings().length, 1);
});

test("members with different bootstrap lists both warn and print both lists", async () => {
  const cluster = await LocalCluster.create(["n1", "n2", "n3"]);
  const { n1, n2, n3 } = cluster.bootstrap as { n1: string; n2: string; n3: string };
  const isMismatch = (record: LogRecord): boolean => record.message === "peer has a different bootstrap list or backup";
  const firstLog = awaitLogRecord(
    (record) => isMismatch(record) && String(record.fields["peerReason"]).includes("bootstrapped with"),
  );
  const secondLog = awaitLogRecord(
    (record) => isMismatch(record) && String(record.fields["peerReason"]).includes("bootstrapped with"),
  );
  try {
    await cluster.open("n1", { bootstrap: { n1, n2 }, log: firstLog.log });
    await cluster.open("n2", { bootstrap: { n1, n2, n3 }, log: secondLog.log });
    const [first, second] = await Promise.all([firstLog.matched, secondLog.matched]);
    assert.equal(first.level, "warn");
    assert.deepEqual([first.fields["name"], first.fields["other"]], ["n1", "n2"]);
    assert.equal(first.fields["members"], `n1=${n1}, n2=${n2}`);
    assert.match(String(first.fields["peerReason"]), new RegExp(`bootstrapped with n1=${n1}, n2=${n2}, n3=${n3}`));
    assert.deepEqual([second.fields["name"], second.fields["other"]], ["n2", "n1"]);
    assert.match(String(second.fields["peerReason"]), new RegExp(`bootstrapped with n1=${n1}, n2=${n2}$`));
  } finally {
    await cluster.destroy();
  }
});
