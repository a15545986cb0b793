/** Runs random operations through drafts, and compares them with the same operations on a plain copy. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import * as fc from "fast-check";
import { propertyRuns } from "../../../../test/support/depth.ts";
import { copyValue, parseValue, stringifyValue } from "./machine-values.ts";
import { StateJournal } from "./state-journal.ts";

type Item = { n: number; next?: Item };

function createState() {
  const shared: Item = { n: 1 };
  return {
    list: [shared, { n: 2 }, { n: 3 }] as Item[],
    map: new Map<unknown, Item>([
      ["k0", { n: 4 }],
      ["k1", shared],
      [shared, { n: 5 }],
    ]),
    set: new Set<unknown>(["k0", "k1", shared]),
    record: { k1: { n: 6 }, 2: shared, k0: { n: 7 } } as Record<string, Item>,
    date: new Date(5),
    bytes: Uint8Array.of(1, 2, 3),
  };
}

type State = ReturnType<typeof createState>;

const key = (n: number): string => (n % 4 === 3 ? String(n) : `k${n % 4}`);
/** An object of the state, a new one, or a new one that refers to the state. */
const item = ({ list }: State, n: number): Item =>
  n % 3 === 0 ? (list[0] ?? { n }) : n % 3 === 1 ? { n } : { n, next: list.at(-1)! };

const OPERATIONS: readonly ((state: State, a: number, b: number) => unknown)[] = [
  (s, a) => s.list.push(item(s, a)),
  (s, a, b) => s.list.unshift(item(s, a), item(s, b)),
  (s) => s.list.pop(),
  (s) => s.list.shift(),
  (s, a, b) => s.list.splice(a - 4, b % 3, item(s, b)),
  (s, a) => s.list.splice(a - 4),
  (s, a) => (s.list.length = Math.min(a, s.list.length)),
  (s, a, b) => (s.list[Math.min(a, s.list.length)] = item(s, b)),
  (s) => s.list.sort((x, y) => x.n - y.n).length,
  // oxlint-disable-next-line unicorn/no-array-reverse -- the change in place is what is tested
  (s) => s.list.reverse().length,
  (s, a) => (s.list = s.list.filter(({ n }) => n !== a)),
  (s, a) => s.list.forEach((each) => (each.n += a)),
  (s, a) => {
    const added = item(s, a);
    s.list.push(added);
    added.n++;
    return [s.list.includes(added), s.list.indexOf(s.record["2"]!)];
  },
  (s, a, b) => s.map.set(key(a), item(s, b)).size,
  (s, a) => s.map.set(item(s, a), { n: a }).size,
  (s, a, b) => s.map.getOrInsert(key(a), item(s, b)).n++,
  (s, a, b) => s.map.getOrInsertComputed(key(a), () => item(s, b)).n++,
  (s, a) =>
    s.map
      .values()
      .drop(a % 2)
      .map(({ n }) => n)
      .toArray(),
  (s, a) => s.map.delete(key(a)),
  (s, a) => [s.map.delete(item(s, a)), s.map.has(key(a)), s.map.get(key(a)), s.map.size],
  (s) => s.map.clear(),
  (s, a) => s.map.forEach((value, name) => (value.n === a ? s.map.delete(name) : value.n++)),
  (s) => (s.map = new Map([...s.map].toReversed())),
  (s, a) => s.set.add(a % 2 === 0 ? key(a) : item(s, a)).size,
  (s, a) => [s.set.delete(key(a)), s.set.has(item(s, a)), [...s.set.entries()]],
  (s) => (s.set = new Set(s.list)),
  (s) => (s.set = s.set.symmetricDifference(s.map)),
  (s, a, b) => (s.record[key(a)] = item(s, b)),
  (s, a) => Reflect.deleteProperty(s.record, key(a)),
  (s, a) => [
    key(a) in s.record,
    Object.hasOwn(s.record, key(a)),
    Object.entries(s.record),
    JSON.stringify(Object.keys(s.record)),
  ],
  (s, a) => (s.record = { ...s.record, [key(a)]: { n: a } }),
  (s, a) => s.date.setTime(a),
  (s, a) => s.bytes.fill(a, 1).length,
];

const steps = fc.array(fc.tuple(fc.constantFrom(...OPERATIONS), fc.nat(7), fc.nat(7)), { maxLength: 12 });

/**
 * @guarantee state-machines
 *
 * A state machine applies each command once, by the rules under which it was acknowledged.
 */
test("a command sees the same through drafts, a commit leaves what it did, and a rollback leaves nothing", async () => {
  const commands = fc.array(fc.tuple(steps, fc.boolean()), { minLength: 1, maxLength: 4 });
  const property = fc.property(commands, (list) => {
    const state = createState();
    const reloaded = parseValue(stringifyValue(state)) as State;
    const [journal, other] = [new StateJournal(true), new StateJournal(true)];
    for (const [operations, commits] of list) {
      // The encoding shows the order of keys, and which objects are the same.
      const before = stringifyValue(state);
      const model = parseValue(before) as State;
      const [draft, otherDraft] = [journal.wrap(state), other.wrap(reloaded)];
      for (const [operation, a, b] of operations) {
        assert.equal(stringifyValue(copyValue(operation(draft, a, b))), stringifyValue(operation(model, a, b)));
        copyValue(operation(otherDraft, a, b));
      }
      journal.onCommandEnd();
      other.onCommandEnd();
      // Only the caller's process copies a result.
      copyValue(otherDraft.record);
      journal.prepare();
      other.prepare();
      assert.equal(journal.hash, other.hash, "a process that has loaded a snapshot must get the same hash");
      for (const each of [journal, other]) {
        if (commits) each.commit();
        else each.rollBack();
        each.reopen();
      }
      assert.equal(stringifyValue(state), commits ? stringifyValue(model) : before);
      // This throws if a draft has been left in the state.
      structuredClone(state);
    }
  });
  await fc.assert(property, propertyRuns(1_000));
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
