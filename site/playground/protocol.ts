/** What the page and the sandbox exchange. URLs and the sandbox's responses are untrusted, and must pass these schemas. */
import * as v from "valibot";
import { ENTRIES_MAX, LINES_MAX, LINE_CHARS_MAX, MESSAGES_MAX, RUN_MS_MAX } from "./limits.ts";

export const NODE_NAMES: readonly string[] = ["n1", "n2", "n3", "n4", "n5"];

/** The number of node names that each fault takes. */
export const FAULT_ARITY = { crash: 1, restart: 1, pause: 1, resume: 1, wipe: 1, isolate: 1, cut: 2, reconnect: 2, heal: 0 };
export type FaultKind = keyof typeof FAULT_ARITY;
export const FAULT_KINDS = Object.keys(FAULT_ARITY) as FaultKind[];

export interface Fault {
  readonly atMs: number;
  readonly kind: FaultKind;
  readonly names: readonly string[];
}

/** Everything that determines a run. */
export interface Run {
  readonly seed: number;
  readonly size: number;
  readonly program: string;
  /** The visitor's faults, in order of time. */
  readonly faults: readonly Fault[];
}

export interface StepRequest {
  readonly run: Run;
  readonly untilMs: number;
}

export const isValidFault = (kind: FaultKind, names: readonly string[], size: number): boolean =>
  names.length === FAULT_ARITY[kind] && NODE_NAMES.slice(0, size).filter((name) => names.includes(name)).length === names.length;

export const linkOf = (a: string, b: string): string => [a, b].sort().join("–");

export const integer = (max: number) => v.pipe(v.number(), v.integer(), v.minValue(0), v.maxValue(max));
const list = <T extends v.GenericSchema>(item: T, max: number) => v.pipe(v.array(item), v.maxLength(max));
const text = v.pipe(v.string(), v.maxLength(LINE_CHARS_MAX));
const count = integer(2 ** 32);
const name = v.picklist(NODE_NAMES);
const time = integer(RUN_MS_MAX);

const NODE = v.object({
  name,
  status: v.picklist(["leader", "candidate", "follower", "learner", "joining", "paused", "down"]),
  term: count,
  commitIndex: count,
  lastIndex: count,
  logTerms: list(count, ENTRIES_MAX),
});
const MESSAGE = v.object({
  from: name,
  to: name,
  sentAtMs: time,
  kind: v.picklist(["heartbeat", "entries", "vote", "other"]),
  isReply: v.boolean(),
});
const LINE = v.object({ atMs: time, source: v.picklist([...NODE_NAMES, "main", "raft", "fault", "error"]), text });
const FRAME = v.object({
  timeMs: time,
  traceHash: v.pipe(v.string(), v.regex(/^[\da-f]{8}$/)),
  nodes: list(NODE, NODE_NAMES.length),
  cutLinks: list(text, NODE_NAMES.length ** 2),
  messages: list(MESSAGE, MESSAGES_MAX),
  /** The output since the previous frame. */
  lines: list(LINE, LINES_MAX),
});
export const RESPONSE = v.union([FRAME, v.object({ error: text })]);

export type NodeView = v.InferOutput<typeof NODE>;
export type Message = v.InferOutput<typeof MESSAGE>;
export type Line = v.InferOutput<typeof LINE>;
export type Frame = v.InferOutput<typeof FRAME>;
