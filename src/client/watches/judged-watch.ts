/** Authorizes a user's watch when it opens, and again whenever users or roles change. */
import type { Need } from "../../core/kv/accounts/judge.ts";
import type { EngineError } from "../../errors.ts";
import type { WatchReader } from "./feed.ts";

/** One caller's permissions. See auth/gate.ts for method documentation. */
export interface WatchRights {
  allows(needs: readonly Need[]): boolean;
  /**
   * Returns whether the auth cache is loaded and denies this. The permission may just have been
   * granted elsewhere.
   */
  seemsDenied(needs: readonly Need[]): boolean;
  admit(needs: readonly Need[]): Promise<void>;
  /**
   * Monitors the permissions and counts the watch. Throws OVERLOADED if its user or a prefix is at
   * its watch limit.
   */
  holdWatch(needs: readonly Need[], onEnd: (error: EngineError) => void): () => void;
}

/**
 * A placeholder reader for a watch whose authorization is pending. Unless it appears to be denied,
 * the watch opens immediately so that it does not miss its caller's next writes, but the real
 * reader sees nothing until replay().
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

  // A feed calls these two only on a ready reader.
  onProgress(): void {}
  onCompacted(): void {}

  onEnd(error: EngineError): void {
    this.#end ??= error;
  }

  /** Replays the buffered notifications to the real reader. */
  replay(reader: WatchReader): void {
    if (this.#registered !== undefined) reader.onRegistered(this.#registered);
    if (this.#end !== undefined) reader.onEnd(this.#end);
  }
}
