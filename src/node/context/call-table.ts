/**
 * One table of all calls, for everybody who passes them on between a caller and the node. A new
 * call is one line here and one handler. The handler stands in node.ts if the node serves the call,
 * and in data/kv-state.ts if the key-value data does.
 */
import type { CallId, FromNode, ToNode } from "./boundary.ts";

export type CallKind = ToNode["kind"];
export type Call<K extends CallKind> = Extract<ToNode, { readonly kind: K }>;

/** The functions that serve calls, by their kind. `now` is the node's clock in this turn. */
export type CallHandlers<K extends CallKind> = { readonly [P in K]: (call: Call<P>, now: number) => void };

interface CallRule<C> {
  /** It is true if somebody waits for an answer. A node that ends must give one. */
  readonly isAnswered: boolean;
  /**
   * Tells whether the node holds something for the call after its answer, until the call is
   * cancelled. A watch is an example. Default: no.
   */
  readonly isHeld?: (call: C) => boolean;
  /**
   * Returns the packed bytes of the call. They move to the node's thread with it, and are not
   * copied.
   */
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
 * The packed bytes of each kind of answer. They move to the caller's thread with it, and are not
 * copied.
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

/** Returns the id under which the call waits for an answer, or undefined if it waits for none. */
export function answeredCall(call: ToNode): CallId | undefined {
  return ruleOf(call).isAnswered && "call" in call ? call.call : undefined;
}

/** Tells whether the node holds something for the call until it is cancelled. */
export function isHeldCall(call: ToNode): boolean {
  return ruleOf(call).isHeld?.(call) === true;
}

export function bytesOfCall(call: ToNode): Uint8Array | undefined {
  return ruleOf(call).bytes?.(call);
}

export function bytesOfAnswer(answer: FromNode): Uint8Array | undefined {
  return (ANSWER_BYTES[answer.kind] as ((answer: FromNode) => Uint8Array | undefined) | undefined)?.(answer);
}

/** Returns the bytes with which an answer counts until its thread has looked at it (data/unread-answers.ts). */
export function unreadBytesOf(answer: FromNode): number {
  if (answer.kind === "written") return answer.results.length;
  if (answer.kind === "read") return answer.answers.length;
  if (answer.kind === "range") return answer.kvs.length;
  if (answer.kind === "lease") return answer.found?.keys.length ?? 0;
  // The id of a lease has eight bytes.
  return answer.kind === "leases" ? 8 * answer.count : 0;
}
