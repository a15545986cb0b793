/** Judges the watch of a user: when it opens, and again whenever users or roles change. */
import type { Need } from "../../core/kv/accounts/judge.ts";
import type { EngineError } from "../../errors.ts";
import type { WatchReader } from "./feed-member.ts";

/** The rights of one caller. auth/gate.ts describes the methods. */
export interface WatchRights {
  allows(needs: readonly Need[]): boolean;
  /** Tells whether the accounts are known, and deny this. A right may just have been granted elsewhere. */
  seemsDenied(needs: readonly Need[]): boolean;
  admit(needs: readonly Need[]): Promise<void>;
  /** Holds the rights, and counts the watch. Throws OVERLOADED if its user or a prefix may have no more. */
  holdWatch(needs: readonly Need[], onEnd: (error: EngineError) => void): () => void;
}

/**
 * Stands in for the reader of a watch whose rights are not known yet. Unless it seems denied, the
 * watch is opened at once, so that it misses no write that its caller makes next. But its reader learns
 * nothing until replay().
 */
export class WaitingReader implements WatchReader {
  readonly gathers: boolean;
  #registered: number | undefined;
  #end: EngineError | undefined;

  constructor({ gathers }: WatchReader) {
    this.gathers = gathers;
  }

  isReady(): boolean {
    return false;
  }

  take(_feed: unknown, at: number): number {
    return at;
  }

  onRegistered(revision: number): void {
    this.#registered = revision;
  }

  // A feed tells these two only to a reader that is ready.
  onProgress(): void {}
  onCompacted(): void {}

  onEnd(error: EngineError): void {
    this.#end ??= error;
  }

  /** Tells the real reader what has happened meanwhile. */
  replay(reader: WatchReader): void {
    if (this.#registered !== undefined) reader.onRegistered(this.#registered);
    if (this.#end !== undefined) reader.onEnd(this.#end);
  }
}
