/** Runs random operations through drafts, and compares them with the same operations on a plain copy. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import * as fc from "fast-check";
import { propertyRuns } from "../../../../test/support/depth.ts";
import { createGraphState, fingerprintGraph, runGraphStep, type GraphState } from "../test/graph-commands.ts";
import { graphSteps } from "../test/snapshot-properties.ts";
import { EncodableState, runSteps } from "./encodable-state.ts";
import { copyValue } from "./machine-values.ts";
import { StateJournal } from "./state-journal.ts";

const track = (value: object): EncodableState => runSteps(EncodableState.track(() => value));

/**
 * @guarantee state-machines
 *
 * A state machine applies each command once, by the rules under which it was acknowledged.
 */
test("a command sees the same through drafts, a commit leaves what it did, and a rollback leaves nothing", async () => {
  const commands = fc.array(fc.tuple(graphSteps, fc.boolean()), { minLength: 1, maxLength: 4 });
  const property = fc.property(commands, fc.boolean(), (list, isTracked) => {
    const open = (root: object): EncodableState => (isTracked ? track(root) : new EncodableState(copyValue(root)));
    const [state, twin] = [open(createGraphState(0)), open(createGraphState(0))];
    const journal = state.openJournal();
    for (const [steps, commits] of list) {
      const before = fingerprintGraph(state.root);
      const model = copyValue(state.root) as GraphState;
      // One process keeps its journal, and the other has a new one.
      journal.reopen();
      const other = twin.openJournal();
      const [draft, otherDraft] = [journal.wrap(state.root as GraphState), other.wrap(twin.root as GraphState)];
      for (const step of steps) {
        assert.equal(fingerprintGraph(copyValue(runGraphStep(draft, step))), fingerprintGraph(runGraphStep(model, step)));
        copyValue(runGraphStep(otherDraft, step));
      }
      // Only the caller's process copies a result.
      copyValue(otherDraft);
      if (fingerprintGraph(model) !== before) assert.ok(journal.hasWrites, "the check of a query would miss this");
      for (const each of [journal, other]) {
        each.prepare();
        if (commits) each.commit();
        else each.rollBack();
      }
      assert.equal(journal.hash, other.hash);
      assert.equal(fingerprintGraph(state.root), commits ? fingerprintGraph(model) : before);
      // This throws if a draft has been left in the state.
      structuredClone(state.root);
    }
  });
  await fc.assert(property, propertyRuns(400));
});

test("a tracked state keeps a copy of what a command stores, with only the view's own bytes", () => {
  const state = track({});
  const constant = Object.freeze({ limit: 1 });
  const journal = state.openJournal();
  Object.assign(journal.wrap(state.root), { constant, buffer: Buffer.from("ab"), view: new DataView(new ArrayBuffer(9), 1, 2) });
  journal.prepare();
  journal.commit();
  const stored = state.root as { constant: object; buffer: Buffer; view: DataView };
  assert.ok(stored.constant !== constant && Object.isExtensible(stored.constant));
  assert.deepEqual([stored.buffer, stored.buffer.buffer.byteLength, stored.view.buffer.byteLength], [Buffer.from("ab"), 2, 2]);
});

test("with a codec, a view is hashed and rolled back without the buffer around it", () => {
  const hashes = [1, 2].map((neighbor) => {
    const pool = Uint8Array.of(neighbor, 5, neighbor);
    const journal = new StateJournal(false);
    journal.wrap({ view: pool.subarray(1, 2) }).view[0] = 6;
    pool[0] = 9;
    journal.prepare();
    journal.rollBack();
    assert.deepEqual([...pool], [9, 5, neighbor]);
    return journal.hash;
  });
  assert.equal(hashes[0], hashes[1]);
});

test("a command that exceeds a limit of the state is rolled back", () => {
  const state = track({ list: [1] });
  const changes = [
    (list: unknown[]) => (list.length = 1e8),
    (list: unknown[]) => list.push("x".repeat(1e8)),
    (list: unknown[]) => list.push(1n << 1_000_000n),
  ];
  for (const change of changes) {
    const journal = state.openJournal();
    change(journal.wrap(state.root as { list: unknown[] }).list);
    assert.throws(() => journal.prepare(), { name: "RangeError", message: /can have at most/ });
    journal.rollBack();
    assert.deepEqual(state.root, { list: [1] });
  }
});

test("a value that a snapshot would lose is rejected, unless the machine has a codec", () => {
  const values = [
    new (class Order {
      id = 1;
    })(),
    () => {},
    new (class Counters extends Map {})(),
    new (class Stack extends Array {})(),
    new (class ZonedDate extends Date {})(0),
    {
      get total(): number {
        return 1;
      },
    },
    Symbol("a"),
    Buffer.from("a"),
    /a/,
    /a/.exec("a"),
    Object.freeze({ limit: 1 }),
    Object.defineProperty({}, "hidden", { value: 1, writable: true, configurable: true }),
    Object.assign(new Map(), { name: "a" }),
    JSON.parse('{"__proto__":1}') as unknown,
  ];
  for (const value of values) {
    const store = (isStrict: boolean): void => {
      const journal = new StateJournal(isStrict);
      journal.wrap({ list: [] as unknown[] }).list.push({ value });
      journal.prepare();
    };
    assert.throws(() => store(true), /a state cannot keep/);
    store(false);
  }
  const record = new StateJournal(true).wrap<Record<string, unknown>>({});
  assert.throws(() => (record["__proto__"] = {}), /cannot set the property __proto__/);
});

test("the key __proto__ of a small object is rejected, instead of being lost or reaching Object.prototype", () => {
  const state = track({ users: {}, counts: { ann: 1 } });
  const journal = state.openJournal();
  const { users, counts } = journal.wrap(state.root as Record<"users" | "counts", Record<string, unknown>>);
  assert.throws(() => (users["__proto__"] ??= {}), /cannot set the property __proto__/);
  counts["__proto__"] = {};
  assert.throws(() => journal.prepare(), /cannot set the property __proto__/);
});

test("freezing a flat object counts as a write, so a query that does so is rejected", () => {
  const state = track({ limit: 1 });
  const journal = state.openJournal();
  Object.freeze(journal.wrap(state.root));
  assert.ok(journal.hasWrites);
});

test("a URL from the initial state can change unseen, so the snapshot after a command that has reached it is a base", () => {
  const state = track({ home: new URL("https://example.com") });
  const mark = state.changes!.mark();
  const journal = state.openJournal();
  journal.wrap(state.root as { home: URL }).home.pathname = "/new";
  journal.prepare();
  journal.commit();
  assert.equal(state.changes!.hasChangesSince(mark), false);
});

test("a set's draft turns -0 into 0, as the set does", () => {
  assert.deepEqual([...new StateJournal(true).wrap(new Set<number>()).add(-0)], [0]);
});

test("a date can be stored while fake timers have replaced Date with a subclass", (context) => {
  const original = Date;
  context.after(() => (globalThis.Date = original));
  globalThis.Date = class FakeDate extends original {} as DateConstructor;
  const journal = new StateJournal(true);
  journal.wrap({ list: [] as Date[] }).list.push(new Date(5));
  journal.prepare();
});

test("methods, setters and frozen objects work through drafts, which end with their command", () => {
  class Account {
    cents = 0;
    set euros(amount: number) {
      this.cents = 100 * amount;
    }
    add(): void {
      this.cents++;
    }
  }
  const state = { account: new Account(), frozen: Object.freeze({ list: Object.freeze([{ n: 1 }]) }) };
  const journal = new StateJournal(false);
  const draft = journal.wrap(state);
  draft.account.euros = 2;
  draft.account.add();
  assert.deepEqual([draft.account.cents, draft.account instanceof Account, draft.frozen.list[0]!.n], [201, true, 1]);
  journal.rollBack();
  assert.equal(state.account.cents, 0);
  assert.throws(() => draft.account, /only until its command returns/);
});

test("the view of a collection iterates like the collection, and rejects what it would lose", () => {
  const journal = new StateJournal(false);
  const state = journal.wrap({ counters: new (class Counters extends Map {})(), names: new Set(["a", "b", "c"]) });
  const { names } = state;
  const iterator = names.values();
  const [[first], [second]] = [iterator, iterator];
  assert.deepEqual([first, second, names instanceof Set, inspect(names)], ["a", "b", true, "Set(3) { 'a', 'b', 'c' }"]);
  assert.throws(() => Object.assign(names, { extra: 1 }), TypeError);
  assert.throws(() => structuredClone(names), { name: "DataCloneError" });
  assert.throws(() => state.counters, /set rollback: false/);
  journal.rollBack();
  assert.throws(() => names.has("a"), /only until its command returns/);
});
