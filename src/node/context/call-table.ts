/**
 * A single table of all call kinds, for every layer that relays calls between a caller and the
 * node. A new call needs one line here and one handler: in call-router.ts if the node serves it, or in
 * data/kv-state.ts if the key-value state does.
 */
import type { CallId, FromNode, ToNode } from "./boundary.ts";

export type CallKind = ToNode["kind"];
export type Call<K extends CallKind> = Extract<ToNode, { readonly kind: K }>;

/** Call handlers by kind. `now` is the node's clock in this iteration. */
export type CallHandlers<K extends CallKind> = { readonly [P in K]: (call: Call<P>, now: number) => void };

interface CallRule<C> {
  /** Whether the caller expects a response, which even a stopping node must send. */
  readonly isAnswered: boolean;
  /**
   * Returns whether the node keeps state for the call after responding, until it is canceled, as
   * for a watch. Default: false.
   */
  readonly isHeld?: (call: C) => boolean;
  /** Returns the call's packed bytes, which are transferred to the node's thread without copying. */
  readonly bytes?: (call: C) => Uint8Array;
}

const ANSWERED = { isAnswered: true };
const TOLD = { isAnswered: false };

const CALLS: { readonly [K in CallKind]: CallRule<Call<K>> } = {
  write: { isAnswered: true, bytes: ({ record }) => record },
  read: { isAnswered: true, bytes: ({ reads }) => reads },
  query: { isAnswered: true, bytes: ({ queries }) => queries },
  readTxn: ANSWERED,
  range: { isAnswered: true, isHeld: ({ pin }) => pin },
  watch: { isAnswered: true, isHeld: () => true },
  watchCredit: TOLD,
  watchProgress: TOLD,
  taken: TOLD,
  cancel: TOLD,
  members: ANSWERED,
  announce: TOLD,
  renewLinks: TOLD,
  certificates: TOLD,
  moveLeader: ANSWERED,
  changeMember: ANSWERED,
  leases: ANSWERED,
  lease: ANSWERED,
  keep: { isAnswered: false, isHeld: () => true },
  followAccounts: { isAnswered: true, isHeld: () => true },
  accounts: ANSWERED,
  authors: ANSWERED,
  inspect: ANSWERED,
  hash: ANSWERED,
  backup: { isAnswered: true, isHeld: ({ backup }) => backup === 0 },
  attach: ANSWERED,
  close: TOLD,
};

/**
 * The packed bytes of each kind of response, which are transferred to the caller's thread without
 * copying.
 */
const ANSWER_BYTES: {
  readonly [K in FromNode["kind"]]?: (answer: Extract<FromNode, { readonly kind: K }>) => Uint8Array | undefined;
} = {
  written: ({ results }) => results,
  read: ({ answers }) => answers,
  answers: ({ answers }) => answers,
  range: ({ kvs }) => kvs,
  lease: ({ found }) => found?.keys,
  watched: ({ bytes }) => bytes,
  backup: ({ bytes }) => bytes,
};

function ruleOf(call: ToNode): CallRule<ToNode> {
  return CALLS[call.kind] as CallRule<ToNode>;
}

/** Returns the ID under which the call expects a response, or undefined if it expects none. */
export function answeredCall(call: ToNode): CallId | undefined {
  return ruleOf(call).isAnswered && "call" in call ? call.call : undefined;
}

/** Returns whether the node keeps state for the call until it is canceled. */
export function isHeldCall(call: ToNode): boolean {
  return ruleOf(call).isHeld?.(call) === true;
}

export function bytesOfCall(call: ToNode): Uint8Array | undefined {
  return ruleOf(call).bytes?.(call);
}

export function bytesOfAnswer(answer: FromNode): Uint8Array | undefined {
  return (ANSWER_BYTES[answer.kind] as ((answer: FromNode) => Uint8Array | undefined) | undefined)?.(answer);
}

/** Returns the bytes charged for a response until its thread consumes it (data/unread-answers.ts). */
export function unreadBytesOf(answer: FromNode): number {
  if (answer.kind === "written") return answer.results.length;
  if (answer.kind === "read") return answer.answers.length;
  if (answer.kind === "range") return answer.kvs.length;
  if (answer.kind === "lease") return answer.found?.keys.length ?? 0;
  // A lease ID is eight bytes.
  return answer.kind === "leases" ? 8 * answer.count : 0;
}

/** A call that gets exactly one response. */
export type AnsweredCall = Extract<ToNode, { readonly call: CallId; readonly timeoutMs: number }>;
