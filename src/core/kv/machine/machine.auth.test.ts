import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { BATCH_PREFIX_BYTES, type BatchSession } from "../../batch.ts";
import { ByteWriter, mapKeyToBytes as bytes } from "../../bytes.ts";
import type { AuthChange } from "../auth/auth-change.ts";
import { AUTH_NAME_LENGTH_MAX } from "../../limits.ts";
import { ANONYMOUS, createCaller, type Caller } from "../auth/caller.ts";
import { withCaller, type CommandBatch } from "../commands/command.ts";
import { rejectGrowth } from "../commands/no-space.ts";
import { ResultReader } from "../results/result.ts";
import { writeAuthRecord } from "../snapshots/auth-records.ts";
import { SnapshotFault, SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { readSnapshot } from "../snapshots/snapshot-serializer.ts";
import { createTable } from "../table/packed-table.ts";
import { apply, packBatch, nextEntry, newMachine, type Build, type PackedBatch } from "../test/apply-helpers.ts";
import { KvMachine } from "./machine.ts";
import { AUTHORS_BYTES_MAX } from "../auth/revision-authors.ts";
import { COMMAND_HEADER_BYTES, OP_AUTH } from "../commands/command-header.ts";
import { stateHash } from "../test/state-hash.ts";

const HASH = `$2b$04$${"a".repeat(53)}`;
const [ANN, BOB, ROOT] = ["ann", "bob", "root"].map((user) => createCaller({ user })) as [Caller, Caller, Caller];
const AUTH_CHANGES: readonly AuthChange[] = [
  { kind: "addRole", role: "a", grants: [["readwrite", "a", "b"]] },
  { kind: "addRole", role: "\u{1F600}\uD800", grants: [["read", "\0\u00FF", "\0"]] },
  { kind: "addUser", user: "ann", hash: HASH, roles: ["a"] },
  { kind: "addUser", user: "bob", hash: undefined, roles: ["a", "\u{1F600}\uD800"] },
  { kind: "addUser", user: "root", hash: HASH, roles: ["root"] },
  { kind: "enable" },
];

function machineWithUsers(): KvMachine {
  const machine = newMachine();
  apply(machine, (batch) => AUTH_CHANGES.forEach((change) => batch.changeAuth(change)));
  return machine;
}

const put = (key: string) => (batch: CommandBatch) => batch.put(bytes(key), bytes("value"), { prevKv: true });

function batchAs(caller: Caller, build: Build): PackedBatch {
  const { record, count } = packBatch(build);
  return { record: withCaller(record, count, caller), count };
}

function outcomes(results: ResultReader): string[] {
  const codes: string[] = [];
  while (results.next()) codes.push(results.rejection?.code ?? "applied");
  return codes;
}

/** Applies a batch with overridden entry metadata. */
function applyWith(
  machine: KvMachine,
  batch: PackedBatch,
  overrides: { callers?: Uint8Array; session?: BatchSession },
): string[] {
  machine.begin({ ...nextEntry(machine, batch), ...overrides }, true);
  while (!machine.step(1_000));
  return outcomes(new ResultReader(machine.results()));
}

function openSession(machine: KvMachine, caller: Caller): BatchSession {
  // A client opens its session in the second command of its batch.
  const open: Build = (batch) => {
    batch.closeSession({ high: 0, low: 1 });
    batch.openSession({ window: 8, lifeMs: 60_000 });
  };
  const results = apply(machine, batchAs(caller, open));
  results.next();
  results.next();
  return { ...results.session!, sequence: 1, acked: 0 };
}

function callerRun(commands: number, text: string): Uint8Array {
  const writer = new ByteWriter();
  writer.u32(commands);
  writer.u32(text.length);
  writer.raw(bytes(text));
  return writer.written();
}

function authCommand(value: Uint8Array): PackedBatch {
  const writer = new ByteWriter();
  writer.raw(new Uint8Array(BATCH_PREFIX_BYTES));
  for (const word of [COMMAND_HEADER_BYTES + value.length, OP_AUTH, 0, value.length, 0]) writer.u32(word);
  writer.raw(value);
  return { record: writer.written(), count: 1 };
}

function restore(slices: Iterable<Uint8Array>): KvMachine | SnapshotFault {
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: 3, high: 4 } }) });
  for (const slice of slices) restorer.write(slice);
  return restorer.finish({ index: 1_000, term: 1 });
}

/** Splits the stream into slices of exactly `sliceBytes`, even within records. */
function* slicesOf(reader: ReturnType<typeof readSnapshot>, sliceBytes: number): Generator<Uint8Array> {
  for (let chunk = reader.read(sliceBytes); chunk !== undefined; chunk = reader.read(sliceBytes))
    for (let at = 0; at < chunk.length; at += sliceBytes) yield chunk.slice(at, at + sliceBytes);
}

const junk = fc.oneof(
  fc.jsonValue({ maxDepth: 2 }),
  fc.constantFrom("", "x".repeat(AUTH_NAME_LENGTH_MAX + 1), -2, 0.5, 1e300, [[]]),
);

/** @guarantee authorization */
test("a malformed caller never throws and has no permissions, whether or not auth is enabled", async () => {
  const invalidCallers = [
    ...["[]", "null", "{}", '"root"', '["root"]', '["root",0]', '["root",0,-2]', '["root",-1,-1]', '["root",0.5,-1]'],
    ...['[["root"],0,-1]', '["x",0,-1,"root"]', '["x",0,-1,null]', '["x",0,-1,["root",1]]', '["root",0,-1', "[".repeat(100_000)],
    JSON.stringify(["x".repeat(AUTH_NAME_LENGTH_MAX + 1), 0, -1, ["root"]]),
  ];
  const whole = callerRun(1, ROOT.text);
  const truncated = Array.from(whole, (_, length) => whole.subarray(0, length));
  for (const machine of [newMachine(), machineWithUsers()]) {
    for (const callers of [...invalidCallers.map((text) => callerRun(1, text)), ...truncated, callerRun(0, ROOT.text)])
      assert.deepEqual(applyWith(machine, packBatch(put("z")), { callers }), ["badToken"]);
    const twoPuts = packBatch((batch) => ["y", "z"].forEach((key) => put(key)(batch)));
    assert.deepEqual(
      applyWith(machine, twoPuts, { callers: whole }),
      ["applied", "badToken"],
      "the caller runs cover too few commands",
    );
  }
  const machine = machineWithUsers();
  const texts = fc.oneof(
    fc.array(junk).map((list) => JSON.stringify(list)),
    fc.string({ minLength: 1 }),
  );
  await fc.assert(
    fc.property(
      fc.oneof(
        fc.uint8Array(),
        texts.map((text) => callerRun(1, text)),
      ),
      (callers) => {
        assert.notDeepEqual(applyWith(machine, packBatch(put("z")), { callers }), ["applied"]);
      },
    ),
    { numRuns: 1_000, seed: 1 },
  );
});

/** @guarantee authorization */
test("corrupt auth changes never throw, have no effect if rejected, and are never applied for a user", async () => {
  const fields = ["kind", "user", "role", "hash", "roles", "grant", "grants", "key", "end", "digest", "__proto__"];
  const changes: readonly AuthChange[] = [
    { kind: "addUser", user: "new", hash: HASH, roles: ["a"] },
    { kind: "addRole", role: "new", grants: [["read", "a", ""]] },
    { kind: "grantRole", user: "bob", role: "a" },
    { kind: "changePassword", user: "bob", hash: HASH },
    { kind: "grantPermission", role: "a", grant: ["read", "c", "d"] },
    { kind: "revokePermission", role: "a", key: "c", end: "d" },
  ];
  const invalidGrant = fc.constantFrom(
    ["read", "", ""],
    ["read", "d", "c"],
    ["all", "c", ""],
    ["read", "\u0100", ""],
    ["read", "c"],
  );
  const corrupt = fc
    .tuple(fc.constantFrom(...changes), fc.constantFrom(...fields), fc.oneof(junk, invalidGrant, fc.array(invalidGrant)))
    .map(([change, field, value]) => bytes(JSON.stringify({ ...change, [field]: value })));
  const machine = machineWithUsers();
  const seen = new Set<string>();
  await fc.assert(
    fc.property(fc.oneof(fc.uint8Array(), corrupt, corrupt), (value) => {
      const { record } = authCommand(value);
      const before = machine.authStore.copy();
      assert.deepEqual(outcomes(apply(machine, { record: withCaller(record, 1, ANN), count: 1 })), ["adminDenied"]);
      const [outcome] = outcomes(apply(machine, { record, count: 1 }));
      seen.add(outcome!);
      if (outcome !== "applied") assert.deepEqual(machine.authStore.copy(), before);
    }),
    { numRuns: 1_000, seed: 1 },
  );
  assert.ok(seen.has("applied") && seen.has("malformed"));
  assert.deepEqual(outcomes(apply(machine, batchAs(ANN, put("z")))), ["writeDenied"]);
  assert.ok(restore(slicesOf(readSnapshot(machine), 4_096)) instanceof KvMachine, "the applied state can be restored");
});

/** @guarantee authorization */
test("commands keep their callers when growing commands are removed from the batch", () => {
  const { record, count } = packBatch((batch) => {
    for (const caller of [ROOT, ANN, undefined, ANONYMOUS, ROOT]) {
      put("z")(batch);
      if (caller !== undefined) batch.setCaller(caller);
      batch.deleteKey(bytes("z"));
      if (caller !== undefined) batch.setCaller(caller);
    }
  });
  const filtered = rejectGrowth(record, count, { of: "quota", used: 2, max: 1 });
  const codes = outcomes(apply(machineWithUsers(), { record: filtered, count }));
  assert.deepEqual(
    codes.filter((_, at) => at % 2 === 1),
    ["applied", "writeDenied", "applied", "noUser", "applied"],
  );
  assert.equal(new Set(codes.filter((_, at) => at % 2 === 0)).size, 1);
  assert.notEqual(codes[0], "applied");
});

/** @guarantee authorization */
test("a user can neither use nor close another's session, even after a snapshot", () => {
  const first = machineWithUsers();
  const session = openSession(first, ANN);
  assert.deepEqual(applyWith(first, batchAs(ANN, put("a")), { session }), ["applied"]);
  const close: Build = (batch) => batch.closeSession(session);
  for (const machine of [restore(slicesOf(readSnapshot(first), 4_096)) as KvMachine, first]) {
    for (const other of [BOB, ROOT, ANONYMOUS]) {
      for (const sequence of [1, 2])
        assert.deepEqual(applyWith(machine, batchAs(other, put("a")), { session: { ...session, sequence } }), [
          "sessionNotFound",
        ]);
      assert.deepEqual(outcomes(apply(machine, batchAs(other, close))), [other === ANONYMOUS ? "noUser" : "sessionNotFound"]);
    }
    assert.deepEqual(applyWith(machine, batchAs(ANN, put("a")), { session }), ["applied"]);
    assert.equal(machine.revision, 2, "the owner received the cached response");
    assert.deepEqual(outcomes(apply(machine, batchAs(ANN, close))), ["applied"]);
  }
});

/** @guarantee authorization */
test("users, roles, authors and owners survive a snapshot, however it is sliced", () => {
  const machine = machineWithUsers();
  const initialHash = stateHash(machine);
  openSession(machine, BOB);
  for (const caller of [ANN, BOB])
    apply(
      machine,
      batchAs(caller, (batch) => Array.from({ length: 600 }, () => put("a")(batch))),
    );
  apply(machine, (batch) => batch.compact(machine.revision));
  const hash = stateHash(machine);
  assert.notEqual(hash, initialHash);
  for (const sliceBytes of [1, 7, 1_000, 1 << 20]) {
    const restored = restore(slicesOf(readSnapshot(machine), sliceBytes));
    assert.ok(restored instanceof KvMachine);
    assert.equal(stateHash(restored), hash);
    assert.deepEqual(
      [1, 2, 601, 602, 1_201, 1_202].map((at) => restored.data.authors.get(at)),
      ["", "ann", "ann", "bob", "bob", ""],
    );
    assert.deepEqual(restored.authStore.copy(), machine.authStore.copy());
  }
  const reader = readSnapshot(machine);
  apply(machine, batchAs(ROOT, put("z")));
  apply(machine, (batch) => batch.changeAuth({ kind: "deleteRole", role: "a" }));
  assert.equal(stateHash(restore(slicesOf(reader, 100)) as KvMachine), hash, "later changes are not in the snapshot");
});

/** @guarantee authorization */
test("a corrupt auth store record is rejected", () => {
  const page = { page: 0, names: ["ann"], places: "00".repeat(1_024) };
  const user = { user: "u", since: 2, roles: [] };
  const head = { revision: 2, isEnabled: true, tokensFrom: 1 };
  const faultReason = (record: unknown): string | undefined => {
    const writer = new ByteWriter();
    writer.raw(readSnapshot(newMachine()).onlyPreamble().read(4_096)!);
    writeAuthRecord(writer, typeof record === "string" ? record : JSON.stringify(record));
    return new SnapshotRestorer({ table: createTable({ hashSeed: { low: 3, high: 4 } }) }).write(writer.written())?.reason;
  };
  for (const record of [page, user, head, { role: "r", grants: [] }]) assert.equal(faultReason(record), undefined);
  const corrupt = [
    ...["", "{", "null", {}, { role: "r" }, { role: "r", grants: [["read", "b", "a"]] }, { owner: "ann", high: 0, low: 1 }],
    ...[{ hash: "secret" }, { since: -1 }, { roles: [""] }, { user: "" }].map((override) => ({ ...user, ...override })),
    ...[{ revision: "2" }, { revision: 1 }, { isEnabled: 1 }, { tokensFrom: 0 }].map((override) => ({ ...head, ...override })),
    ...[{ page: -1 }, { names: [1] }, { places: "00" }, { places: "02".repeat(1_024) }].map((override) => ({
      ...page,
      ...override,
    })),
  ];
  for (const record of corrupt) assert.equal(faultReason(record), "account", JSON.stringify(record).slice(0, 80));
});

/** @guarantee authorization */
test("authors use bounded memory, and all members evict the same ones", () => {
  const name = (revision: number): string => String(revision).padStart(AUTH_NAME_LENGTH_MAX, "u");
  const write = (machine: KvMachine, slice: number): void => {
    const build: Build = (batch) => {
      for (let at = 1; at <= 1_000; at++) {
        batch.put(bytes("a"), bytes(""));
        batch.setCaller(createCaller({ user: name(machine.revision + at), roles: ["a"] }));
      }
    };
    apply(machine, build, 0, slice);
  };
  const [reference, other] = [machineWithUsers(), machineWithUsers()];
  for (let round = 0; round < 3; round++) write(other, 1);
  const restored = restore(slicesOf(readSnapshot(other), 65_536)) as KvMachine;
  for (let round = 0; round < 3; round++) write(restored, 7);
  for (let round = 0; round < 6; round++) write(reference, 1_000_000);
  assert.equal(stateHash(restored), stateHash(reference));
  const known = Array.from({ length: reference.revision + 1 }, (_, revision) => revision).filter(
    (at) => reference.data.authors.get(at) !== "",
  );
  assert.ok(known.length * AUTH_NAME_LENGTH_MAX <= AUTHORS_BYTES_MAX && known.length > 3_000, `${known.length} authors`);
  assert.equal(known[0], reference.revision - known.length + 1, "the oldest authors are evicted");
  for (const revision of known) assert.equal(restored.data.authors.get(revision), name(revision));
});
