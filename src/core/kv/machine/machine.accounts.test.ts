import assert from "node:assert/strict";
import { test } from "node:test";
import fc from "fast-check";
import { BATCH_PREFIX_BYTES, type BatchSession } from "../../batch.ts";
import { ByteWriter, bytesOfMapKey as bytes } from "../../bytes.ts";
import type { AccountChange } from "../accounts/account-change.ts";
import { AUTHORS_BYTES_MAX } from "../accounts/authors.ts";
import { ANONYMOUS, createCaller, type Caller } from "../accounts/caller.ts";
import { COMMAND_HEADER_BYTES, OP_ACCOUNTS, withCaller, type CommandBatch } from "../commands/command.ts";
import { withoutGrowth } from "../commands/no-space.ts";
import { NAME_LENGTH_MAX } from "../limits.ts";
import { ResultReader } from "../results/result.ts";
import { writeAccountRecord } from "../snapshots/account-records.ts";
import { SnapshotFault, SnapshotRestoring } from "../snapshots/restoring.ts";
import { readSnapshot, stateHash } from "../snapshots/writing.ts";
import { createTable } from "../table/packed-table.ts";
import { apply, batchOf, entryOf, newMachine, type Build, type PackedBatch } from "../test/applying.ts";
import { KvMachine } from "./machine.ts";

const HASH = `$2b$04$${"a".repeat(53)}`;
const [ANN, BOB, ROOT] = ["ann", "bob", "root"].map((user) => createCaller({ user })) as [Caller, Caller, Caller];
const ACCOUNTS: readonly AccountChange[] = [
  { kind: "addRole", role: "a", grants: [["readwrite", "a", "b"]] },
  { kind: "addRole", role: "\u{1F600}\uD800", grants: [["read", "\0\u00FF", "\0"]] },
  { kind: "addUser", user: "ann", hash: HASH, roles: ["a"] },
  { kind: "addUser", user: "bob", hash: undefined, roles: ["a", "\u{1F600}\uD800"] },
  { kind: "addUser", user: "root", hash: HASH, roles: ["root"] },
  { kind: "enable" },
];

function machineWithUsers(): KvMachine {
  const machine = newMachine();
  apply(machine, (batch) => ACCOUNTS.forEach((change) => batch.changeAccounts(change)));
  return machine;
}

const put = (key: string) => (batch: CommandBatch) => batch.put(bytes(key), bytes("value"), { prevKv: true });

function by(caller: Caller, build: Build): PackedBatch {
  const { record, count } = batchOf(build);
  return { record: withCaller(record, count, caller), count };
}

function outcomes(results: ResultReader): string[] {
  const codes: string[] = [];
  while (results.next()) codes.push(results.refusal?.code ?? "applied");
  return codes;
}

/** Applies a batch with overridden entry metadata. */
function applyWith(machine: KvMachine, batch: PackedBatch, facts: { callers?: Uint8Array; session?: BatchSession }): string[] {
  machine.begin({ ...entryOf(machine, batch), ...facts }, true);
  while (!machine.step(1_000));
  return outcomes(new ResultReader(machine.results()));
}

function openSession(machine: KvMachine, caller: Caller): BatchSession {
  // A client opens its session in the second command of its batch.
  const opening: Build = (batch) => {
    batch.closeSession({ high: 0, low: 1 });
    batch.openSession({ window: 8, lifeMs: 60_000 });
  };
  const results = apply(machine, by(caller, opening));
  results.next();
  results.next();
  return { ...results.session!, sequence: 1, acked: 0 };
}

function run(commands: number, text: string): Uint8Array {
  const writer = new ByteWriter();
  writer.u32(commands);
  writer.u32(text.length);
  writer.raw(bytes(text));
  return writer.written();
}

function accountsCommand(value: Uint8Array): PackedBatch {
  const writer = new ByteWriter();
  writer.raw(new Uint8Array(BATCH_PREFIX_BYTES));
  for (const word of [COMMAND_HEADER_BYTES + value.length, OP_ACCOUNTS, 0, value.length, 0]) writer.u32(word);
  writer.raw(value);
  return { record: writer.written(), count: 1 };
}

function restore(slices: Iterable<Uint8Array>): KvMachine | SnapshotFault {
  const restoring = new SnapshotRestoring({ table: createTable({ hashSeed: { low: 3, high: 4 } }) });
  for (const slice of slices) restoring.write(slice);
  return restoring.finish({ index: 1_000, term: 1 });
}

/** Splits the stream into slices of exactly `sliceBytes`, even within records. */
function* slicesOf(reading: ReturnType<typeof readSnapshot>, sliceBytes: number): Generator<Uint8Array> {
  for (let read = reading.read(sliceBytes); read !== undefined; read = reading.read(sliceBytes))
    for (let at = 0; at < read.length; at += sliceBytes) yield read.slice(at, at + sliceBytes);
}

const junk = fc.oneof(fc.jsonValue({ maxDepth: 2 }), fc.constantFrom("", "x".repeat(NAME_LENGTH_MAX + 1), -2, 0.5, 1e300, [[]]));

test("a malformed caller never throws and has no permissions, whether or not auth is enabled", () => {
  const wrongCallers = [
    ...["[]", "null", "{}", '"root"', '["root"]', '["root",0]', '["root",0,-2]', '["root",-1,-1]', '["root",0.5,-1]'],
    ...['[["root"],0,-1]', '["x",0,-1,"root"]', '["x",0,-1,null]', '["x",0,-1,["root",1]]', '["root",0,-1', "[".repeat(100_000)],
    JSON.stringify(["x".repeat(NAME_LENGTH_MAX + 1), 0, -1, ["root"]]),
  ];
  const whole = run(1, ROOT.text);
  const cut = Array.from(whole, (_, length) => whole.subarray(0, length));
  for (const machine of [newMachine(), machineWithUsers()]) {
    for (const callers of [...wrongCallers.map((text) => run(1, text)), ...cut, run(0, ROOT.text)])
      assert.deepEqual(applyWith(machine, batchOf(put("z")), { callers }), ["badToken"]);
    const two = batchOf((batch) => ["y", "z"].forEach((key) => put(key)(batch)));
    assert.deepEqual(
      applyWith(machine, two, { callers: whole }),
      ["applied", "badToken"],
      "the caller runs cover too few commands",
    );
  }
  const machine = machineWithUsers();
  const texts = fc.oneof(
    fc.array(junk).map((list) => JSON.stringify(list)),
    fc.string({ minLength: 1 }),
  );
  fc.assert(
    fc.property(
      fc.oneof(
        fc.uint8Array(),
        texts.map((text) => run(1, text)),
      ),
      (callers) => {
        assert.notDeepEqual(applyWith(machine, batchOf(put("z")), { callers }), ["applied"]);
      },
    ),
    { numRuns: 1_000, seed: 1 },
  );
});

test("corrupt auth changes never throw, have no effect if rejected, and are never applied for a user", () => {
  const fields = ["kind", "user", "role", "hash", "roles", "grant", "grants", "key", "end", "digest", "__proto__"];
  const changes: readonly AccountChange[] = [
    { kind: "addUser", user: "new", hash: HASH, roles: ["a"] },
    { kind: "addRole", role: "new", grants: [["read", "a", ""]] },
    { kind: "grantRole", user: "bob", role: "a" },
    { kind: "changePassword", user: "bob", hash: HASH },
    { kind: "grantPermission", role: "a", grant: ["read", "c", "d"] },
    { kind: "revokePermission", role: "a", key: "c", end: "d" },
  ];
  const wrongGrant = fc.constantFrom(
    ["read", "", ""],
    ["read", "d", "c"],
    ["all", "c", ""],
    ["read", "\u0100", ""],
    ["read", "c"],
  );
  const damaged = fc
    .tuple(fc.constantFrom(...changes), fc.constantFrom(...fields), fc.oneof(junk, wrongGrant, fc.array(wrongGrant)))
    .map(([change, field, value]) => bytes(JSON.stringify({ ...change, [field]: value })));
  const machine = machineWithUsers();
  const seen = new Set<string>();
  fc.assert(
    fc.property(fc.oneof(fc.uint8Array(), damaged, damaged), (value) => {
      const { record } = accountsCommand(value);
      const before = machine.accounts.copy();
      assert.deepEqual(outcomes(apply(machine, { record: withCaller(record, 1, ANN), count: 1 })), ["adminDenied"]);
      const [outcome] = outcomes(apply(machine, { record, count: 1 }));
      seen.add(outcome!);
      if (outcome !== "applied") assert.deepEqual(machine.accounts.copy(), before);
    }),
    { numRuns: 1_000, seed: 1 },
  );
  assert.ok(seen.has("applied") && seen.has("malformed"));
  assert.deepEqual(outcomes(apply(machine, by(ANN, put("z")))), ["writeDenied"]);
  assert.ok(restore(slicesOf(readSnapshot(machine), 4_096)) instanceof KvMachine, "the applied state can be restored");
});

test("commands keep their callers when growing commands are removed from the batch", () => {
  const { record, count } = batchOf((batch) => {
    for (const caller of [ROOT, ANN, undefined, ANONYMOUS, ROOT]) {
      put("z")(batch);
      if (caller !== undefined) batch.calledBy(caller);
      batch.deleteKey(bytes("z"));
      if (caller !== undefined) batch.calledBy(caller);
    }
  });
  const kept = withoutGrowth(record, count, { of: "quota", used: 2, max: 1 });
  const found = outcomes(apply(machineWithUsers(), { record: kept, count }));
  assert.deepEqual(
    found.filter((_, at) => at % 2 === 1),
    ["applied", "writeDenied", "applied", "noUser", "applied"],
  );
  assert.equal(new Set(found.filter((_, at) => at % 2 === 0)).size, 1);
  assert.notEqual(found[0], "applied");
});

test("a user can neither use nor close another's session, even after a snapshot", () => {
  const first = machineWithUsers();
  const session = openSession(first, ANN);
  assert.deepEqual(applyWith(first, by(ANN, put("a")), { session }), ["applied"]);
  const close: Build = (batch) => batch.closeSession(session);
  for (const machine of [restore(slicesOf(readSnapshot(first), 4_096)) as KvMachine, first]) {
    for (const other of [BOB, ROOT, ANONYMOUS]) {
      for (const sequence of [1, 2])
        assert.deepEqual(applyWith(machine, by(other, put("a")), { session: { ...session, sequence } }), ["sessionGone"]);
      assert.deepEqual(outcomes(apply(machine, by(other, close))), [other === ANONYMOUS ? "noUser" : "sessionGone"]);
    }
    assert.deepEqual(applyWith(machine, by(ANN, put("a")), { session }), ["applied"]);
    assert.equal(machine.revision, 2, "the owner received the cached response");
    assert.deepEqual(outcomes(apply(machine, by(ANN, close))), ["applied"]);
  }
});

test("users, roles, authors and owners survive a snapshot, however it is sliced", () => {
  const machine = machineWithUsers();
  const bare = stateHash(machine);
  openSession(machine, BOB);
  for (const caller of [ANN, BOB])
    apply(
      machine,
      by(caller, (batch) => Array.from({ length: 600 }, () => put("a")(batch))),
    );
  apply(machine, (batch) => batch.compact(machine.revision));
  const hash = stateHash(machine);
  assert.notEqual(hash, bare);
  for (const sliceBytes of [1, 7, 1_000, 1 << 20]) {
    const restored = restore(slicesOf(readSnapshot(machine), sliceBytes));
    assert.ok(restored instanceof KvMachine);
    assert.equal(stateHash(restored), hash);
    assert.deepEqual(
      [1, 2, 601, 602, 1_201, 1_202].map((at) => restored.authorOf(at)),
      ["", "ann", "ann", "bob", "bob", ""],
    );
    assert.deepEqual(restored.accounts.copy(), machine.accounts.copy());
  }
  const reading = readSnapshot(machine);
  apply(machine, by(ROOT, put("z")));
  apply(machine, (batch) => batch.changeAccounts({ kind: "deleteRole", role: "a" }));
  assert.equal(stateHash(restore(slicesOf(reading, 100)) as KvMachine), hash, "later changes are not in the snapshot");
});

test("a corrupt auth store record is rejected", () => {
  const page = { page: 0, names: ["ann"], places: "00".repeat(1_024) };
  const user = { user: "u", since: 2, roles: [] };
  const head = { revision: 2, isEnabled: true, tokensFrom: 1 };
  const reasonOf = (record: unknown): string | undefined => {
    const writer = new ByteWriter();
    writer.raw(readSnapshot(newMachine()).onlyPreamble().read(4_096)!);
    writeAccountRecord(writer, typeof record === "string" ? record : JSON.stringify(record));
    return new SnapshotRestoring({ table: createTable({ hashSeed: { low: 3, high: 4 } }) }).write(writer.written())?.reason;
  };
  for (const record of [page, user, head, { role: "r", grants: [] }]) assert.equal(reasonOf(record), undefined);
  const damaged = [
    ...["", "{", "null", {}, { role: "r" }, { role: "r", grants: [["read", "b", "a"]] }, { owner: "ann", high: 0, low: 1 }],
    ...[{ hash: "secret" }, { since: -1 }, { roles: [""] }, { user: "" }].map((wrong) => ({ ...user, ...wrong })),
    ...[{ revision: "2" }, { revision: 1 }, { isEnabled: 1 }, { tokensFrom: 0 }].map((wrong) => ({ ...head, ...wrong })),
    ...[{ page: -1 }, { names: [1] }, { places: "00" }, { places: "02".repeat(1_024) }].map((wrong) => ({ ...page, ...wrong })),
  ];
  for (const record of damaged) assert.equal(reasonOf(record), "account", JSON.stringify(record).slice(0, 80));
});

test("authors use bounded memory, and all members evict the same ones", () => {
  const name = (revision: number): string => String(revision).padStart(NAME_LENGTH_MAX, "u");
  const write = (machine: KvMachine, slice: number): void => {
    const build: Build = (batch) => {
      for (let at = 1; at <= 1_000; at++) {
        batch.put(bytes("a"), bytes(""));
        batch.calledBy(createCaller({ user: name(machine.revision + at), roles: ["a"] }));
      }
    };
    apply(machine, build, 0, slice);
  };
  const [one, other] = [machineWithUsers(), machineWithUsers()];
  for (let round = 0; round < 3; round++) write(other, 1);
  const restored = restore(slicesOf(readSnapshot(other), 65_536)) as KvMachine;
  for (let round = 0; round < 3; round++) write(restored, 7);
  for (let round = 0; round < 6; round++) write(one, 1_000_000);
  assert.equal(stateHash(restored), stateHash(one));
  const known = Array.from({ length: one.revision + 1 }, (_, revision) => revision).filter((at) => one.authorOf(at) !== "");
  assert.ok(known.length * NAME_LENGTH_MAX <= AUTHORS_BYTES_MAX && known.length > 3_000, `${known.length} authors`);
  assert.equal(known[0], one.revision - known.length + 1, "the oldest authors are evicted");
  for (const revision of known) assert.equal(restored.authorOf(revision), name(revision));
});
