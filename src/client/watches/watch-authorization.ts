/** Authorizes a user's watch when it opens, and again whenever users or roles change. */
import type { RequiredPermission } from "../../core/kv/auth/authorizer.ts";
import type { EngineError } from "../../errors.ts";
import type { WatchReader } from "./feed.ts";

export interface PermissionHolder {
  /** Called at most once, when the permissions are lost. */
  onDenied(error: EngineError): void;
}

export interface PermissionHold {
  /** Stops monitoring the permissions. */
  release(): void;
}

/** One caller's permissions. UserCalls (engine/auth/user-calls.ts) implements it. */
export interface WatchPermissions {
  allows(required: readonly RequiredPermission[]): boolean;
  /**
   * Returns whether the auth cache is loaded and denies this. The permission may just have been
   * granted elsewhere.
   */
  isDeniedByCache(required: readonly RequiredPermission[]): boolean;
  admit(required: readonly RequiredPermission[]): Promise<void>;
  /**
   * Monitors the permissions and counts the watch. Throws OVERLOADED if its user or a prefix is at
   * its watch limit.
   */
  trackWatch(required: readonly RequiredPermission[], holder: PermissionHolder): PermissionHold;
}

/**
 * A placeholder reader for a watch whose authorization is pending. Unless it appears to be denied,
 * the watch opens immediately so that it does not miss its caller's next writes, but the real
 * reader sees nothing until replay().
 */
export class PlaceholderReader implements WatchReader {
  readonly isBatching: boolean;
  #registeredRevision: number | undefined;
  #endError: EngineError | undefined;

  constructor({ isBatching }: WatchReader) {
    this.isBatching = isBatching;
  }

  isReady(): boolean {
    return false;
  }

  take(_feed: unknown, position: number): number {
    return position;
  }

  onRegistered(revision: number): void {
    this.#registeredRevision = revision;
  }

  // A feed calls onProgress() and onCompacted() only on a ready reader.
  onProgress(): void {}
  onCompacted(): void {}

  onEnd(error: EngineError): void {
    this.#endError ??= error;
  }

  /** Replays the buffered notifications to the real reader. */
  replay(reader: WatchReader): void {
    if (this.#registeredRevision !== undefined) reader.onRegistered(this.#registeredRevision);
    if (this.#endError !== undefined) reader.onEnd(this.#endError);
  }
}
