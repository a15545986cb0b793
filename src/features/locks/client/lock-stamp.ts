/** The value of a holder's stamp (core/recipe-keys.ts): the kind of lock, and when it was acquired. */
import type { LockKind } from "../api.ts";

export interface LockStamp {
  readonly kind: LockKind;
  /** Milliseconds since the Unix epoch, by the holder's clock. */
  readonly at: number;
}

export function formatStamp({ kind, at }: LockStamp): string {
  return `${kind} ${Math.floor(at)}`;
}

export function parseStamp(text = ""): LockStamp | undefined {
  const match = /^(lock|election|semaphore|singleton|schedule) (\d{1,15})$/.exec(text);
  return match === null ? undefined : { kind: match[1] as LockKind, at: Number(match[2]) };
}
