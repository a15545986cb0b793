/** Tests how the state machine handles commands from malicious users. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { BATCH_HEADER_BYTES, BATCH_PREFIX_BYTES, readBatchCallers, type BatchSession } from "../../batch.ts";
import { mapKeyToBytes as bytes, mapKey } from "../../bytes.ts";
import { FEATURE_LEVEL } from "../../feature-levels.ts";
import type { AuthChange } from "../auth/auth-change.ts";
import { ANONYMOUS, createCaller, type Caller } from "../auth/caller.ts";
import { packTxn } from "../commands/txn-codec.ts";
import { CLIENT_SESSION_POSITION } from "../limit-checks.ts";
import { USER_REVOCATIONS_MAX, USER_SESSIONS_MAX } from "../../limits.ts";
import { ResultReader } from "../results/result.ts";
import { implicitLeaseId, commandIdWords } from "../table/lease-id.ts";
import { SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { readSnapshot } from "../snapshots/snapshot-serializer.ts";
import { createTable } from "../table/packed-table.ts";
import { apply, packBatch, newMachine, type Build } from "../test/apply-helpers.ts";
import type { KvMachine } from "./machine.ts";
import { ISSUER_REVOCATIONS_MAX } from "../auth/issuer-revocations.ts";
import { stateHash } from "../test/state-hash.ts";

const LEASE = "00000000000000aa";
const ANN = createCaller({ user: "ann" });
const ADD_ANN: AuthChange = { kind: "addUser", user: "ann", hash: undefined, roles: ["team"] };

function change(machine: KvMachine, ...changes: AuthChange[]): void {
  for (const authChange of changes) apply(machine, (batch) => batch.changeAuth(authChange));
}

/** The user ann may read and write "a/". Auth is still disabled. */
function machineWithUsers(): KvMachine {
  const machine = newMachine();
  change(machine, { kind: "addRole", role: "team", grants: [["readwrite", "a/", "a0"]] }, ADD_ANN);
  change(machine, { kind: "addUser", user: "root", hash: undefined, roles: ["root"] });
  return machine;
}

/** Applies a caller's commands one record at a time. `rejection` is the first command's rejection. */
function run(machine: KvMachine, caller: Caller, builds: readonly Build[], session?: BatchSession) {
  const { record, count } = packBatch((batch) => {
    for (const build of builds) {
      build(batch);
      batch.setCaller(caller);
    }
  });
  const callers = readBatchCallers(record.subarray(BATCH_PREFIX_BYTES - BATCH_HEADER_BYTES));
  const entry = { index: machine.appliedIndex + 1, term: 1, clockMs: 0, featureLevel: FEATURE_LEVEL };
  machine.begin({ ...entry, commands: record.subarray(BATCH_PREFIX_BYTES), count, callers, session }, true);
  let steps = 1;
  while (!machine.step(1)) steps++;
  const results = machine.results();
  const reader = new ResultReader(results);
  reader.next();
  return { steps, rejection: reader.rejection?.code, text: mapKey(results) };
}

function openSession(machine: KvMachine, caller: Caller): BatchSession {
  run(machine, caller, [(batch) => batch.renewLeases([LEASE]), (batch) => batch.openSession({ window: 8, lifeMs: 60_000 })]);
  return { ...commandIdWords(machine.appliedIndex, CLIENT_SESSION_POSITION), sequence: 1, acked: 0 };
}

test("a caller that merely shares the session owner's name gets none of its cached responses", () => {
  const pairs: readonly (readonly [owner: Caller, other: Caller, ...between: AuthChange[]])[] = [
    [createCaller({ user: "root" }), createCaller({ user: "root", withoutRoot: true })],
    [createCaller({ user: "oidc:eve", roles: ["team"] }), createCaller({ user: "oidc:eve" })],
    // The caller for a certificate without a name.
    [ANONYMOUS, createCaller({ user: "", roles: [] })],
    [ANN, ANN, { kind: "deleteUser", user: "ann" }, { ...ADD_ANN, roles: [] }],
  ];
  for (const [owner, other, ...between] of pairs) {
    const machine = machineWithUsers();
    apply(machine, (batch) => batch.put(bytes("a/k"), bytes("secret")));
    const session = openSession(machine, owner);
    const replace: Build = (batch) => batch.put(bytes("a/k"), bytes("new"), { prevKv: true });
    for (const _ of ["first", "repeated"]) assert.match(run(machine, owner, [replace], session).text, /secret/);
    change(machine, { kind: "enable" }, ...between);
    assert.equal(run(machine, other, [replace], session).rejection, "sessionNotFound", other.text);
  }
});

test("an administrator can delete itself in its own session", () => {
  const machine = machineWithUsers();
  change(machine, { kind: "grantRole", user: "ann", role: "root" }, { kind: "enable" });
  const deletion: Build = (batch) => batch.changeAuth({ kind: "deleteUser", user: "ann" });
  assert.equal(run(machine, ANN, [deletion], openSession(machine, ANN)).rejection, undefined);
});

test("a large lease's keys are not reauthorized for each token or denial", () => {
  const keys = 200;
  const machine = machineWithUsers();
  change(machine, { kind: "enable" });
  apply(machine, (batch) => {
    batch.grantLease(LEASE, 60_000);
    for (let i = 0; i < keys; i++) batch.put(bytes(`a/${i}`), bytes(""), { lease: LEASE });
  });
  const renew = (caller: Caller, times = 1) =>
    run(machine, caller, [(batch) => batch.renewLeases(Array.from({ length: times }, () => LEASE))]);
  assert.ok(renew(ANN).steps > keys);
  assert.ok(renew(createCaller({ user: "ann", revision: machine.authStore.revision })).steps < 10);
  apply(machine, (batch) => batch.put(bytes("z"), bytes(""), { lease: LEASE }));
  for (const maxSteps of [keys + 10, 10]) {
    const { steps, rejection } = renew(ANN, 100);
    assert.deepEqual([steps < maxSteps, rejection], [true, "writeDenied"]);
  }
  assert.equal(renew(createCaller({ user: "root" })).rejection, undefined);
  apply(machine, (batch) => batch.put(bytes("z"), bytes("")));
  assert.equal(renew(ANN).rejection, undefined);
});

test("a user cannot make puts fail by granting the IDs of future leases", () => {
  const machine = machineWithUsers();
  change(machine, { kind: "enable" });
  const index = machine.appliedIndex + 2;
  const ids = [0, 1].flatMap((command) => [0, 2].map((nth) => implicitLeaseId(index, command, nth)));
  run(
    machine,
    ANN,
    ids.map((id) => (batch) => batch.grantLease(id, 60_000)),
  );
  const value = bytes("");
  const put = { kind: "put", value, ttlMs: 50, lease: undefined, prevKv: false, ignoreValue: false, ignoreLease: false } as const;
  apply(machine, (batch) => {
    batch.put(bytes("x"), value, { ttlMs: 50 });
    batch.txn(packTxn({ compare: [], success: ["y", "z"].map((key) => ({ ...put, key: bytes(key) })), failure: [] }));
  });
  assert.deepEqual([machine.table.keys, machine.data.leases.count], [3, ids.length + 3]);
  apply(machine, () => {}, 50);
  assert.deepEqual([machine.table.keys, machine.data.leases.count], [0, ids.length]);
});

function restoredCopy(machine: KvMachine): KvMachine {
  const restoring = new SnapshotRestorer({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  const reading = readSnapshot(machine);
  for (let chunk = reading.read(65_536); chunk !== undefined; chunk = reading.read(65_536))
    assert.equal(restoring.write(chunk), undefined);
  return restoring.finish({ index: machine.appliedIndex, term: 1 }) as KvMachine;
}

const SECRET = "0123456789abcdef".repeat(2);
const putWithTtl =
  (key: string): Build =>
  (batch) =>
    batch.put(bytes(key), bytes(""), { ttlMs: 50 });

/** @guarantee user-limits */
test("the lease ids of keys depend on a secret, which a snapshot preserves", () => {
  const idsOf = (machine: KvMachine): string[] => {
    apply(machine, (batch) => ["x", "y"].forEach((key) => putWithTtl(key)(batch)));
    return ["x", "y"].map((key) => machine.table.lease(machine.table.find(bytes(key)))!);
  };
  const [first, second] = [SECRET, "f".repeat(32)].map((secret) => {
    const machine = machineWithUsers();
    change(machine, { kind: "enable", secret });
    return machine;
  }) as [KvMachine, KvMachine];
  const copy = restoredCopy(first);
  const ids = idsOf(first);
  assert.deepEqual(idsOf(copy), ids);
  const all = [...ids, ...idsOf(second), implicitLeaseId(first.appliedIndex, 0)];
  assert.equal(new Set(all.map((id) => id.slice(0, 8))).size, 5);
  assert.ok(ids.every((id) => id < "8"));
});

/** @guarantee user-limits */
test("a user's limit of leases covers grants, puts and transactions, and survives a snapshot", () => {
  const first = machineWithUsers();
  change(first, { kind: "enable", secret: SECRET }, { kind: "setLimits", of: { user: "ann" }, values: { maxLeases: 2 } });
  const grant: Build = (batch) => batch.grantLease(LEASE, 60_000);
  const put = {
    kind: "put",
    value: bytes(""),
    ttlMs: 50,
    lease: undefined,
    prevKv: false,
    ignoreValue: false,
    ignoreLease: false,
  } as const;
  const txn: Build = (batch) =>
    batch.txn(packTxn({ compare: [], success: ["a/y", "a/z"].map((key) => ({ ...put, key: bytes(key) })), failure: [] }));
  assert.equal(run(first, ANN, [putWithTtl("a/1")]).rejection, undefined);
  apply(first, putWithTtl("of the application"));
  assert.equal(run(first, ANN, [txn]).rejection, "maxUserLeases");
  assert.equal(run(first, ANN, [putWithTtl("a/2")]).rejection, undefined);
  const copy = restoredCopy(first);
  assert.equal(stateHash(copy), stateHash(first));
  for (const machine of [first, copy]) {
    for (const build of [grant, putWithTtl("a/3")]) assert.equal(run(machine, ANN, [build]).rejection, "maxUserLeases");
    assert.equal(run(machine, createCaller({ user: "root" }), [grant]).rejection, undefined);
    apply(machine, () => {}, 50);
    assert.equal(run(machine, ANN, [txn]).rejection, undefined);
  }
});

/** @guarantee user-limits */
test("one user cannot take all sessions", () => {
  const machine = machineWithUsers();
  change(machine, { kind: "enable" });
  const open: Build = (batch) => batch.openSession({ window: 8, lifeMs: 60_000 });
  run(
    machine,
    ANN,
    Array.from({ length: USER_SESSIONS_MAX - 1 }, () => open),
  );
  assert.deepEqual([run(machine, ANN, [open]).rejection, run(machine, ANN, [open]).rejection], [undefined, "maxUserSessions"]);
  assert.equal(run(machine, createCaller({ user: "oidc:eve", roles: [] }), [open]).rejection, undefined);
});

/** @guarantee authentication */
test("a revoked token stays invalid after its revocation is dropped, and later tokens stay valid", () => {
  const machine = machineWithUsers();
  change(machine, { kind: "enable" });
  const logIn = (id: number): Caller =>
    createCaller({ user: "ann", revision: machine.authStore.revision, token: String(id).padStart(16) });
  const logOut = (caller: Caller, user = "ann"): string | undefined =>
    run(machine, caller, [
      (batch) => batch.changeAuth({ kind: "logOut", user, token: caller.token!, revision: caller.revision! }),
    ]).rejection;
  const first = logIn(0);
  assert.deepEqual([logOut(first, "root"), logOut(first)], ["adminDenied", undefined]);
  const valid = logIn(-1);
  for (let id = 1; id <= USER_REVOCATIONS_MAX; id++) {
    assert.equal(logOut(logIn(id)), undefined);
    const copy = restoredCopy(machine);
    assert.deepEqual(
      [first, valid].map((caller) => run(copy, caller, [putWithTtl("a/1")]).rejection),
      ["badToken", undefined],
    );
  }
  assert.equal(machine.authStore.user("ann")!.revoked.size, USER_REVOCATIONS_MAX);
});

test("a revoked token of an issuer stays invalid after its revocation is evicted, and later tokens stay valid", () => {
  const machine = machineWithUsers();
  change(machine, { kind: "enable" });
  const callerAt = (user: string, time: number): Caller =>
    createCaller({ user, roles: ["team"], issuerToken: [String(time).padStart(16), time, time + 3_600] });
  const logOut = ({ user, issuerToken }: Caller): void =>
    change(machine, { kind: "revokeIssuerToken", user, token: issuerToken! });
  const refusals = (...callers: Caller[]): unknown[] => {
    const copy = restoredCopy(machine);
    return callers.map((caller) => run(copy, caller, [putWithTtl("a/1")]).rejection);
  };
  for (let time = 100; time <= 100 + USER_REVOCATIONS_MAX; time++) logOut(callerAt("eve", time));
  const callers = [callerAt("eve", 100), callerAt("eve", 101), callerAt("eve", 200), callerAt("bob", 99), callerAt("bob", 200)];
  assert.deepEqual(refusals(...callers), ["badToken", "badToken", undefined, undefined, undefined]);
  for (let id = 0; id < ISSUER_REVOCATIONS_MAX; id++) logOut(callerAt(`user${id}`, 300));
  assert.deepEqual(refusals(...callers), ["badToken", "badToken", undefined, "badToken", undefined]);
  assert.equal(machine.authStore.issuerRevocations.copy().length, ISSUER_REVOCATIONS_MAX + 1);
});
