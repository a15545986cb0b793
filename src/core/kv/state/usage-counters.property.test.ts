import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { BATCH_HEADER_BYTES, BATCH_PREFIX_BYTES, readBatchCallers } from "../../batch.ts";
import { mapKeyToBytes as bytes, mapKey } from "../../bytes.ts";
import { FEATURE_LEVEL } from "../../feature-levels.ts";
import type { AuthChange } from "../auth/auth-change.ts";
import { prefixInterval, type UsageLimit } from "../auth/usage-limits.ts";
import { createCaller } from "../auth/caller.ts";
import type { Grant } from "../auth/grants.ts";
import { authorize } from "../auth/authorizer.ts";
import { packTxn } from "../commands/txn-codec.ts";
import type { TxnCommandOp } from "../commands/txn-command.ts";
import { USAGE_LIMITS_MAX } from "../../limits.ts";
import type { KvMachine } from "../machine/machine.ts";
import { isLimitRejection, type Rejection } from "../rejections.ts";
import { ResultReader } from "../results/result.ts";
import { SnapshotFault, SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import { createTable } from "../table/packed-table.ts";
import { apply, packBatch, begin, newMachine, type Build } from "../test/apply-helpers.ts";
import { checkTxn } from "../commands/txn-validation.ts";
import { SnapshotSerializer } from "../snapshots/snapshot-serializer.ts";
import { firstSeed, scaled } from "../../../../test/support/depth.ts";

const USERS = ["u", "v"];
const ROLES = ["p", "q"];

const key = fc.string({ unit: fc.constantFrom("a", "b", "\u00FF"), minLength: 1, maxLength: 3 });
const value = fc.constantFrom("", "1", "99", "12345").map(bytes);
const user = fc.constantFrom(...USERS);
const role = fc.constantFrom(...ROLES);
const grant = fc.tuple(key, fc.constantFrom("key", "prefix", "rest")).map(([start, kind]): Grant => {
  const { end = Uint8Array.of(0) } = prefixInterval(start);
  return ["readwrite", start, kind === "key" ? "" : kind === "rest" ? "\0" : mapKey(end)];
});
const change: fc.Arbitrary<AuthChange> = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      kind: fc.constant("setLimits"),
      of: fc.oneof(fc.record({ user }), fc.record({ prefix: key.map((text) => text.slice(0, 2)) })),
      values: fc.record({ maxKeys: fc.nat(5), maxBytes: fc.nat(20), maxWatches: fc.nat(1) }, { requiredKeys: [] }),
    }),
  },
  fc.record({ kind: fc.constantFrom("grantRole", "revokeRole"), user, role: fc.constantFrom(...ROLES, "root") }),
  fc.record({ kind: fc.constant("grantPermission"), role, grant }),
  fc.record({ kind: fc.constant("deleteUser"), user }),
  fc.record({ kind: fc.constant("addUser"), user, hash: fc.constant(undefined), roles: fc.constant(["p"]) }),
  fc.record({ kind: fc.constant("deleteRole"), role: fc.constant("q") }),
  // This many ranges are indexed as a single span.
  fc.uniqueArray(key, { minLength: 18, maxLength: 22 }).map((keys): AuthChange => {
    return { kind: "addRole", role: "q", grants: keys.map((start) => ["readwrite", start, ""]) };
  }),
);
const put = (name: string, content: Uint8Array): TxnCommandOp => {
  return {
    kind: "put",
    key: bytes(name),
    value: content,
    prevKv: false,
    ignoreValue: false,
    ignoreLease: false,
    lease: undefined,
    ttlMs: undefined,
  };
};
const op: fc.Arbitrary<TxnCommandOp> = fc.oneof(
  fc.tuple(key, value).map(([name, content]) => put(name, content)),
  fc.tuple(key, fc.boolean()).map(([name, isSingleKey]): TxnCommandOp => ({
    kind: "delete",
    where: isSingleKey ? bytes(name) : prefixInterval(name),
    prevKv: false,
  })),
);
const txnCommand =
  (success: readonly TxnCommandOp[]): Build =>
  (batch) =>
    batch.txn(packTxn({ compare: [], success, failure: [] }));
const write: fc.Arbitrary<Build> = fc.oneof(
  {
    weight: 4,
    arbitrary: fc.tuple(key, value, fc.constantFrom(undefined, undefined, 5)).map(
      ([name, content, ttlMs]): Build =>
        (batch) =>
          batch.put(bytes(name), content, { ttlMs }),
    ),
  },
  {
    weight: 4,
    arbitrary: fc
      .array(op, { maxLength: 5 })
      .filter((success) => checkTxn({ compare: [], success, failure: [] }, 10) === undefined)
      .map(txnCommand),
  },
  fc.tuple(key, value).map(
    ([name, content]): Build =>
      (batch) =>
        batch.compareAndSwap(bytes(name), undefined, content),
  ),
  key.map(
    (name): Build =>
      (batch) =>
        batch.increment(bytes(name), 9),
  ),
  key.map(
    (name): Build =>
      (batch) =>
        batch.put(bytes(name), new Uint8Array(0), { ignoreValue: true }),
  ),
  key.map(
    (name): Build =>
      (batch) =>
        batch.deleteRange(prefixInterval(name)),
  ),
);
const action = fc.oneof(
  { weight: 12, arbitrary: fc.record({ write, user: fc.option(user, { nil: undefined }) }) },
  { weight: 4, arbitrary: fc.record({ change }) },
  fc.constantFrom("restore", "expire", "compact"),
);

/**
 * Applies one command a record at a time and returns its rejection. Auth is disabled, so no
 * permissions are required.
 */
function run(machine: KvMachine, build: Build, name?: string): Rejection | undefined {
  const { record, count } = packBatch((batch) => {
    build(batch);
    if (name !== undefined) batch.setCaller(createCaller({ user: name }));
  });
  const callers = readBatchCallers(record.subarray(BATCH_PREFIX_BYTES - BATCH_HEADER_BYTES));
  const position = { index: machine.appliedIndex + 1, term: 1, clockMs: machine.clockMs, featureLevel: FEATURE_LEVEL };
  machine.begin({ ...position, commands: record.subarray(BATCH_PREFIX_BYTES), count, callers }, true);
  while (!machine.step(1));
  const reader = new ResultReader(machine.results());
  assert.ok(reader.next());
  return reader.rejection;
}

const authCommand =
  (authChange: AuthChange): Build =>
  (batch) =>
    batch.changeAuth(authChange);

function restoreCopy(machine: KvMachine): KvMachine {
  const serializer = new SnapshotSerializer(machine.copy());
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: 3, high: 4 } }) });
  for (let slice = serializer.read(200); slice !== undefined; slice = serializer.read(200)) restorer.write(slice);
  const copy = restorer.finish({ index: machine.appliedIndex, term: 1 });
  assert.ok(!(copy instanceof SnapshotFault));
  return copy;
}

/** Counts by scanning every key. `authStore` is the auth store that determines a user's keys. */
function recount({ table }: KvMachine, { authStore }: KvMachine, { of }: UsageLimit): { keys: number; bytes: number } {
  const usage = { keys: 0, bytes: 0 };
  const cursor = table.cursor({ start: new Uint8Array(0), end: undefined }, "ascending");
  for (let ref = cursor.next(); ref !== 0; ref = cursor.next()) {
    const keyBytes = table.key(ref);
    const isCounted =
      "prefix" in of
        ? mapKey(keyBytes).startsWith(of.prefix)
        : authorize(authStore, createCaller({ user: of.user, alwaysAuthorize: true }), [{ kind: "write", where: keyBytes }]) ===
          undefined;
    if (isCounted) Object.assign(usage, { keys: usage.keys + 1, bytes: usage.bytes + keyBytes.length + table.valueBytes(ref) });
  }
  return usage;
}

/** Determines which limit a write would exceed by applying it to a copy without limits. */
function expectedRejection(machine: KvMachine, build: Build, name: string | undefined): Rejection | undefined {
  const limits = [...machine.authStore.limits.all()].toSorted((left, right) => left.slot - right.slot);
  if (limits.length === 0) return undefined;
  const unlimited = restoreCopy(machine);
  for (const { of } of limits) run(unlimited, authCommand({ kind: "setLimits", of, values: {} }));
  run(unlimited, build, name);
  for (const limit of limits) {
    const { of, values } = limit;
    const [before, after] = [recount(machine, machine, limit), recount(unlimited, machine, limit)];
    if ("user" in of && of.user !== name) continue;
    for (const resource of ["keys", "bytes"] as const) {
      const max = (resource === "keys" ? values.maxKeys : values.maxBytes) ?? Infinity;
      if (after[resource] > Math.max(before[resource], max))
        return { code: `${resource}Limit`, max, lease: undefined, used: before[resource], of };
    }
  }
  return undefined;
}

/**
 * @guarantee user-limits
 *
 * User and prefix limits are enforced, and never cause a lease to expire.
 *
 * No write can push a prefix over its key or byte limit, and no write by a user can push that user over its own.
 * On each member, a user or prefix never exceeds its watch limit, and does not exceed its operation rate limit
 * on average. Limits never reject a delete or a lease renewal. No user can exhaust the cluster's leases,
 * sessions or scans, or predict the lease IDs of other users' keys. Lease renewals, status requests and
 * administrative changes are still admitted when other calls have saturated the member.
 *
 * Exceptions: watch and operation limits are enforced per member, not cluster-wide. The embedding application's
 * own watches and operations are not counted. As in etcd, any user who has seen a lease's ID may revoke it while
 * it has no keys, and grant that ID again. With auth, locks therefore never reuse a lease.
 */
test("usage matches a full recount, and exactly the writes that would exceed a limit are rejected", async () => {
  const rejected = new Set<string>();
  const property = fc.property(fc.array(action, { minLength: 30, maxLength: 60 }), grant, (actions, first) => {
    let machine = newMachine();
    run(machine, authCommand({ kind: "addRole", role: "p", grants: [first] }));
    for (const name of USERS) run(machine, authCommand({ kind: "addUser", user: name, hash: undefined, roles: ["p"] }));
    for (const next of actions) {
      if (next === "restore") machine = restoreCopy(machine);
      else if (next === "expire") apply(machine, () => {}, machine.clockMs + 10);
      else if (next === "compact") run(machine, (batch) => batch.compact(machine.revision));
      else if ("change" in next) run(machine, authCommand(next.change));
      else {
        const expected = expectedRejection(machine, next.write, next.user);
        const [revision, leases] = [machine.revision, machine.data.leases.count];
        const rejection = run(machine, next.write, next.user);
        assert.deepEqual(rejection && isLimitRejection(rejection.code) ? rejection : undefined, expected);
        if (expected !== undefined) assert.deepEqual([machine.revision, machine.data.leases.count], [revision, leases]);
        if (expected !== undefined) rejected.add(`${expected.code} ${Object.keys(expected.of!)[0]}`);
      }
      for (const limit of machine.authStore.limits.all()) {
        const usage = machine.data.usageCounters.usageOf(limit);
        const isCounted = (limit.values.maxKeys ?? limit.values.maxBytes) !== undefined;
        assert.deepEqual(
          usage && { keys: usage.keys, bytes: usage.bytes },
          isCounted ? recount(machine, machine, limit) : undefined,
        );
      }
    }
  });
  await fc.assert(property, { numRuns: scaled(20), endOnFailure: true, seed: firstSeed(15) });
  assert.equal(rejected.size, 4, "keys and bytes of users and of prefixes were all exceeded");
});

/** @guarantee user-limits */
test("a transaction can replace the keys of a full prefix, and a key deleted twice is credited once", () => {
  const machine = newMachine();
  run(machine, txnCommand([put("a1", bytes("")), put("a2", bytes(""))]));
  run(machine, authCommand({ kind: "setLimits", of: { prefix: "a" }, values: { maxKeys: 2 } }));
  const remove = (prefix: string): TxnCommandOp => ({ kind: "delete", where: prefixInterval(prefix), prevKv: false });
  const puts = [put("a3", bytes("")), put("a4", bytes(""))];
  assert.equal(run(machine, txnCommand([...puts, remove("a1"), remove("a1")]))?.code, "keysLimit");
  assert.equal(run(machine, txnCommand([...puts, remove("a1"), remove("a2")])), undefined);
});

test("a user with many ranges is not charged for the keys between them", () => {
  const machine = newMachine();
  const grants = Array.from({ length: 20 }, (_, at): Grant => ["write", `k${at}`, ""]);
  run(machine, authCommand({ kind: "addRole", role: "many", grants }));
  run(machine, authCommand({ kind: "addUser", user: "u", hash: undefined, roles: ["many"] }));
  run(machine, txnCommand([put("k1", bytes("")), put("k1 between", bytes(""))]));
  run(machine, authCommand({ kind: "setLimits", of: { user: "u" }, values: { maxKeys: 2 } }));
  const codes = ["k2 between", "k2", "k3"].map((name) => run(machine, txnCommand([put(name, bytes(""))]), "u")?.code);
  assert.deepEqual(codes, [undefined, undefined, "keysLimit"]);
});

/** @guarantee user-limits */
test("existing keys under a new limit are counted in slices before the next command", () => {
  const machine = newMachine();
  apply(machine, (batch) => {
    for (let at = 0; at < 5_000; at++) batch.put(bytes(`a${at}`), bytes(""));
  });
  begin(machine, (batch) => {
    batch.changeAuth({ kind: "setLimits", of: { prefix: "a" }, values: { maxKeys: 5_000 } });
    batch.put(bytes("another"), bytes(""));
  });
  let steps = 0;
  for (; !machine.step(100); steps++)
    if (steps < 40) assert.equal(machine.data.usageCounters.usageOf(machine.authStore.limits.get({ prefix: "a" })!), undefined);
  assert.ok(steps >= 50);
  const reader = new ResultReader(machine.results());
  assert.ok(reader.next() && reader.next());
  assert.equal(reader.rejection?.used, 5_000);
});

/** @guarantee user-limits */
test("the number of limits is capped, and removing one frees its slot", () => {
  const machine = newMachine();
  const set = (prefix: string, maxKeys?: number): string | undefined =>
    run(machine, authCommand({ kind: "setLimits", of: { prefix }, values: { maxKeys } }))?.code;
  for (let at = 0; at < USAGE_LIMITS_MAX; at++) assert.equal(set(`p${at}/`, 1), undefined);
  assert.deepEqual([set("more", 1), set("p7/", 2), set("p7/"), set("more", 1)], ["limitsFull", undefined, undefined, undefined]);
  assert.deepEqual([set("", 1), set("x".repeat(257), 1), set("more", -1)], ["malformed", "malformed", "malformed"]);
});
