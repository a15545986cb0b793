/** Commands that build and change a graph of every kind of value, and a comparison of such graphs. */
import { createHash } from "node:crypto";

export type GraphItem = { n: number; next?: GraphItem; [key: string]: unknown };

export interface GraphState {
  list: GraphItem[];
  map: Map<unknown, GraphItem>;
  set: Set<unknown>;
  record: Record<string, GraphItem>;
  date: Date;
  bytes: Uint8Array;
  /** No operation replaces it, and it is large enough to have a key history and to need several lines. */
  wide: Record<string, unknown>;
}

/** The index of an operation, and its two arguments. */
export type GraphStep = readonly [operation: number, a: number, b: number];

export function createGraphState(wideKeys: number): GraphState {
  const shared: GraphItem = { n: 1 };
  return {
    wide: Object.fromEntries(
      Array.from({ length: wideKeys }, (_, at) => [`w${at}`, at % 100 === 0 ? { n: at } : `${at}`.repeat(20)]),
    ),
    list: [shared, { n: 2 }, { n: 3 }],
    map: new Map<unknown, GraphItem>([
      ["k0", { n: 4 }],
      ["k1", shared],
      [shared, { n: 5 }],
    ]),
    set: new Set<unknown>(["k0", "k1", shared]),
    record: { k1: { n: 6 }, 2: shared, k0: { n: 7 } },
    date: new Date(5),
    bytes: Uint8Array.of(1, 2, 3),
  };
}

const key = (n: number): string => (n % 4 === 3 ? String(n) : `k${n % 4}`);
const wideKey = (n: number): string => `w${150 * n}`;
/** An object of the state, a new one, or a new one that refers to the state. */
const item = ({ list }: GraphState, n: number): GraphItem =>
  n % 3 === 0 ? (list[0] ?? { n }) : n % 3 === 1 ? { n } : { n, next: list.at(-1)! };
const first = (state: GraphState): GraphItem => state.list[0] ?? { n: 0 };
const ODD_VALUES = [undefined, -0, Number.NaN, 1n << 70n, "\ud83d\n", null, Number.NEGATIVE_INFINITY, 0.1];

const OPERATIONS: readonly ((state: GraphState, a: number, b: number) => unknown)[] = [
  (s, a) => s.list.push(item(s, a)),
  (s, a, b) => s.list.unshift(item(s, a), item(s, b)),
  (s) => s.list.pop(),
  (s) => s.list.shift(),
  (s, a) => [s.list.shift(), s.list.push(item(s, a)), s.list[0], [...s.list], s.list.length, 0 in s.list],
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
  (s, a) => [key(a) in s.record, Object.hasOwn(s.record, key(a)), Object.entries(s.record)],
  (s, a) => (s.record = { ...s.record, [key(a)]: { n: a } }),
  (s, a) => s.date.setTime(a),
  (s, a) => s.bytes.fill(a, 1).length,
  (s, a) => (s.bytes = new Uint8Array(Uint8Array.of(9, a, 8, 7).buffer, 1, 2)).length,
  (s, a) => (first(s).next = item(s, a)).n,
  (s, a, b) => (first(s)[key(a)] = ODD_VALUES[b]),
  (s, a) => Reflect.deleteProperty(first(s), key(a)),
  (s) => {
    const target = first(s);
    const { n } = target;
    Reflect.deleteProperty(target, "n");
    target.n = n;
  },
  (s, a, b) => {
    const sparse = ((first(s)["sparse"] as unknown[] | undefined) ??= [1]);
    if (a < 3) sparse[b] = b;
    else if (a < 5) sparse.length = b;
    else if (a < 7) Reflect.deleteProperty(sparse, b);
    else sparse.shift();
  },
  (s, a) => (first(s)["dictionary"] = Object.assign(Object.create(null) as object, { [key(a)]: new Date(a) })),
  (s, a, b) => (s.wide[wideKey(a)] = b % 2 === 0 ? b : item(s, b)),
  (s, a) => Reflect.deleteProperty(s.wide, wideKey(a)),
];

export const GRAPH_OPERATIONS: number = OPERATIONS.length;

export function runGraphStep(state: GraphState, [operation, a, b]: GraphStep): unknown {
  return OPERATIONS[operation]!(state, a, b);
}

/** Equal for two values only if their contents, the order of their keys and their shared objects are. It uses no product code. */
export function fingerprintGraph(root: unknown): string {
  const numbers = new Map<object, number>();
  const nameOf = (value: unknown): string => {
    if (typeof value !== "object" || value === null)
      return `${typeof value} ${Object.is(value, -0) ? "-0" : JSON.stringify(String(value))}`;
    return `#${numbers.getOrInsert(value, numbers.size)}`;
  };
  const hash = createHash("sha256").update(nameOf(root));
  for (const object of numbers.keys()) {
    const isCollection = object instanceof Map || object instanceof Set;
    const entries: unknown[][] = isCollection ? [...object.entries()] : Object.entries(object);
    const extra = object instanceof Date ? object.getTime() : Array.isArray(object) ? object.length : "";
    hash.update(`\n${String(object.constructor?.name)} ${extra} ${entries.flat().map(nameOf).join()}`);
  }
  return hash.digest("hex");
}
