/**
 * A small valid history, plus one variant for each guarantee that members could violate. The checks
 * must catch every one.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { DataChange, DataEvent, Operation, OperationBody } from "../simulation/checkers/history.ts";
import type { WatchedBatch } from "../simulation/checkers/watch-checker.ts";
import { checkHashes, checkHistory, commonHistory } from "./checks.ts";
import type { History } from "./clients.ts";

const put = (key: string, value: string): DataEvent => ({ kind: "put", key, value, cause: undefined });
const expiry = (key: string): DataEvent => ({ kind: "delete", key, value: "", cause: "expiry" });

/** A mutable version of everything that a run records. */
interface RecordedRun {
  readonly history: History;
  readonly changes: { revision: number; events: DataEvent[] }[];
}

function validRun(): RecordedRun {
  const changes = [
    put("key/0", "a"),
    put("list/0", "one"),
    put("list/0", "one two"),
    put("lease/0", "held"),
    expiry("lease/0"),
    put("key/0", "b"),
  ].map((event, i) => ({ revision: i + 2, events: [event] }));
  const operation = (at: number, revision: number, body: OperationBody): Operation => ({
    client: "c",
    node: "n1/1",
    call: at,
    end: at + 5,
    body,
    consistency: "linearizable",
    outcome: "ok",
    revision,
  });
  const operations = [
    operation(0, 2, { kind: "put", key: "key/0", value: "a", ttlMs: undefined }),
    operation(10, 3, { kind: "compareAndSwap", key: "list/0", expected: undefined, value: "one", swapped: true }),
    operation(20, 4, { kind: "compareAndSwap", key: "list/0", expected: "one", value: "one two", swapped: true }),
    operation(30, 5, { kind: "compareAndSwap", key: "lease/0", expected: undefined, value: "held", lease: "1", swapped: true }),
    operation(1_100, 7, { kind: "put", key: "key/0", value: "b", ttlMs: undefined }),
  ];
  const batches = (["a", "b"] as const).map((value, i): WatchedBatch => {
    const event = {
      kind: "put",
      key: "key/0",
      value,
      created: i === 0,
      cause: undefined,
      prevValue: i === 0 ? undefined : "a",
    } as const;
    return { kind: "events", revision: i === 0 ? 2 : 7, events: [event], more: false };
  });
  const watch = {
    watcher: "w",
    node: "any",
    prefix: "key/",
    fromRevision: 2,
    prevKv: true,
    only: undefined,
    ifCompacted: "throw",
    initial: false,
  } as const;
  const lease = {
    key: "lease/0",
    value: "held",
    ttlMs: 1_000,
    grantedAt: 25,
    heldAt: 900,
    attachedAt: 35,
    revokedAt: Number.POSITIVE_INFINITY,
  };
  return {
    history: { operations, watches: [{ ...watch, batches, compactRevision: undefined, isLive: true }], leases: [lease] },
    changes,
  };
}

const check = ({ history, changes }: RecordedRun): boolean => checkHistory(history, changes as readonly DataChange[]);

test("a valid history passes", () => assert.equal(check(validRun()), true));

/** Adds a single-event revision and, for a put, the call that caused it. */
function addRevision({ history, changes }: RecordedRun, event: DataEvent): void {
  const revision = changes.length + 2;
  changes.push({ revision, events: [event] });
  if (event.kind !== "put") return;
  const body = { kind: "put", key: event.key, value: event.value, ttlMs: undefined, lease: String(revision) } as const;
  history.operations.push({ ...history.operations[0]!, call: revision * 1_000, end: revision * 1_000 + 5, revision, body });
}

const withEvents =
  (...events: readonly DataEvent[]) =>
  (run: RecordedRun): void =>
    events.forEach((event) => addRevision(run, event));

/** The two holders' fencing tokens are 8 and 11. */
const LOCK_TRANSFER = [
  put("lock/0/holder", "A"),
  put("lock/0/register", "A:1"),
  expiry("lock/0/holder"),
  put("lock/0/holder", "B"),
];

test("a lock can pass from one holder to the next", () => {
  const run = validRun();
  withEvents(...LOCK_TRANSFER, put("lock/0/register", "B:1"))(run);
  check(run);
});

test("the checks detect members whose hashes or histories differ", () => {
  assert.throws(() => checkHashes(new Map(Object.entries({ n1: 7, n2: 7, n3: 8 }))), /the members differ/);
  const { changes } = validRun();
  assert.equal(commonHistory(new Map(Object.entries({ n1: changes.slice(3), n2: changes }))), changes);
  const diverged = [{ revision: 7, events: [put("key/0", "c")] }];
  assert.throws(
    () => commonHistory(new Map(Object.entries({ n1: changes, n2: diverged }))),
    /n2 has another history at revision 7/,
  );
});

const violations: readonly (readonly [description: string, expectedError: RegExp, mutate: (run: RecordedRun) => void])[] = [
  [
    "an acknowledged write is missing",
    /an acknowledged write is not what revision 7 changed/,
    ({ changes }) => void (changes[5]!.events = [put("key/0", "a")]),
  ],
  [
    "a write is applied twice",
    /puts a value a second time/,
    ({ changes }) => void changes.push({ revision: 8, events: [put("key/0", "b")] }),
  ],
  [
    "a read returns a stale value",
    /older than one that came before/,
    ({ history }) => {
      const values = [{ key: "key/0", value: "a", modRevision: 2, createRevision: 2, version: 1 }];
      const read = { ...history.operations[0]!, call: 2_000, end: 2_001, revision: undefined };
      history.operations.push({ ...read, body: { kind: "get", keys: ["key/0"], values } });
    },
  ],
  [
    "a swap overwrites a list element",
    /lists: revision 4 makes "two" of "one"/,
    ({ history, changes }) => {
      changes[2]!.events = [put("list/0", "two")];
      history.operations[2] = {
        ...history.operations[2]!,
        body: { kind: "compareAndSwap", key: "list/0", expected: "one", value: "two", swapped: true },
      };
    },
  ],
  ["the bank loses money", /sum to 499 instead of 500/, withEvents(put("txn/account/0", "500#a"), put("txn/account/0", "499#b"))],
  ["a retry increments twice", /from 1 to 3/, withEvents(put("txn/counter/0", "1#a"), put("txn/counter/0", "3#b"))],
  ["a retry appends twice", /an element is there twice/, withEvents(put("list/0", "one two two"))],
  [
    "a lock is acquired while it is held",
    /token 12 holds lock.0 together/,
    withEvents(...LOCK_TRANSFER, put("lock/0/holder", "C")),
  ],
  ["a stale fencing token writes", /token 8 writes at revision 12/, withEvents(...LOCK_TRANSFER, put("lock/0/register", "A:2"))],
  [
    "two holders rely on one lock at the same time",
    /token 11 holds lock.0 together/,
    (run) => {
      withEvents(...LOCK_TRANSFER)(run);
      const lease = { ...run.history.leases[0]!, key: "lock/0/holder", heldAt: 12_000 };
      run.history.leases.push({ ...lease, value: "A", attachedAt: 8_005 }, { ...lease, value: "B", attachedAt: 11_005 });
    },
  ],
  [
    "a lease never expires",
    /a lease has not ended/,
    ({ history }) => void history.leases.push({ ...history.leases[0]!, key: "key/0", value: "b" }),
  ],
  ["a watch misses an event", /the watch missed revision 7/, ({ history }) => void history.watches[0]!.batches.pop()],
  [
    "a lease had ended while its holder relied on it",
    /a lease had ended while its holder relied on it/,
    ({ history }) => void (history.leases[0]!.heldAt = 1_200),
  ],
  [
    "a lease expires early",
    /a lease has expired before its time/,
    ({ history }) => void (history.leases[0] = { ...history.leases[0]!, ttlMs: 2_000 }),
  ],
];

for (const [description, expectedError, mutate] of violations) {
  test(`the checks detect when ${description}`, () => {
    const run = validRun();
    mutate(run);
    assert.throws(() => check(run), expectedError);
  });
}
