/** The commands of the reference model (model.ts), and their results. */
import type { ModelKv } from "./model-store.ts";
import type { ModelIncrement, ModelOpResult, ModelTxn } from "./model-txn.ts";

export type SessionCommand =
  | { readonly op: "openSession"; readonly window: number; readonly lifeMs: number }
  /** `nth` indexes all sessions ever opened. */
  | { readonly op: "closeSession"; readonly nth: number };

export type PlainCommand = Exclude<ModelCommand, SessionCommand>;

export type ModelCommand =
  | {
      readonly op: "put";
      readonly key: string;
      readonly value: string;
      readonly ttlMs?: number;
      readonly lease?: string;
      readonly prevKv?: boolean;
      readonly ignoreLease?: boolean;
    }
  | { readonly op: "txn"; readonly txn: ModelTxn }
  | { readonly op: "compact"; readonly revision: number }
  | { readonly op: "limitHistory"; readonly maxRevisions: number; readonly maxBytes: number }
  | { readonly op: "deleteKey"; readonly key: string; readonly prevKv?: boolean }
  | { readonly op: "deleteRange"; readonly start: string; readonly end: string | undefined; readonly prevKv?: boolean }
  | {
      readonly op: "compareAndSwap";
      readonly key: string;
      readonly expected: string | undefined;
      readonly value: string;
      readonly ttlMs?: number;
    }
  | { readonly op: "grant"; readonly lease: string; readonly ttlMs: number }
  | { readonly op: "renew"; readonly leases: readonly string[] }
  | { readonly op: "revoke"; readonly lease: string }
  | ModelIncrement
  | SessionCommand;

export interface ModelResult {
  readonly rejection: string | undefined;
  readonly revision: number;
  readonly succeeded: boolean;
  readonly deleted: number;
  readonly prevKvs: readonly ModelKv[];
  /** For an increment: the new value. */
  readonly counter: number;
  /** For a renewal: the TTLs, with 0 for a missing lease. */
  readonly renewed: readonly number[];
  /** For a transaction: the responses of its operations. */
  readonly results: readonly ModelOpResult[];
}
