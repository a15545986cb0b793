/**
 * How a caller without a copy of the state talks to a process that has one. Messages travel on channels in the namespace of the
 * machine's prefix. They may be lost or repeated, so none of them changes anything. A command takes three steps:
 *
 * 1. The caller asks a process to *prepare* it. The process validates the input, and returns a log entry.
 * 2. The caller appends that entry itself, so its own permissions, limits and fence apply, and the audit log names it.
 * 3. The caller *collects* the outcome, which the process has kept from applying the entry.
 */
import type { Revision } from "../../../client/kv.ts";
import type { StoredError } from "../../../client/stored-error.ts";
import { MACHINE_READ_CHANNEL_SUFFIX } from "../../../core/feature-keys.ts";
import type { WireError } from "../../../errors.ts";
import type { MachineFormat } from "../format.ts";

/** With "data", values are in the form of encodeData(). */
export type ValueForm = "data" | "json";

export type PathSegment = string | number;

export interface CallRequests {
  read: { readonly path: readonly PathSegment[]; readonly form: ValueForm };
  prepare: { readonly name: string; readonly input: string; readonly idempotencyKey: string | undefined };
  collect: { readonly key: string; readonly revision: Revision; readonly form: ValueForm };
}

export interface CallReplies {
  /** `value` is absent if there is nothing at the path. */
  read: { readonly value: string | undefined; readonly revision: Revision; readonly version: number };
  prepare: { readonly key: string; readonly entry: string; readonly format: MachineFormat; readonly createdAt: Revision };
  collect:
    | { readonly outcome: "returned"; readonly value: string | undefined }
    /** `value` is set for plain data, and `engineError` for one of ours. */
    | {
        readonly outcome: "threw";
        readonly error: StoredError;
        readonly value?: string | undefined;
        readonly engineError?: WireError | undefined;
      }
    /** A new version or format has overtaken the entry, or the process has loaded a snapshot beyond it. */
    | { readonly outcome: "overtaken" }
    | { readonly outcome: "unknown" };
}

export type RequestKind = keyof CallRequests;

export type CallRequest = { [Kind in RequestKind]: { readonly kind: Kind } & CallRequests[Kind] }[RequestKind] & {
  readonly caller: string;
  readonly id: number;
};

export type CallReply = { readonly id: number; readonly process: string } & (
  | { readonly reply: CallReplies[RequestKind] }
  | { readonly error: WireError }
);

/** The prefix of a process's channels. */
export const requestPrefixOf = (process: string): string => `calls/${process}/`;

/** Publishing a read needs only the permission to read. */
export function requestChannelOf(process: string, kind: RequestKind): string {
  return requestPrefixOf(process) + (kind === "read" ? MACHINE_READ_CHANNEL_SUFFIX : "command");
}

export const replyChannelOf = (caller: string): string => `replies/${caller}`;
