/**
 * The model's sessions. Each keeps every response by sequence number until it is acknowledged or
 * the session ends.
 */
import type { ModelResult } from "./model-commands.ts";

interface ModelSession {
  readonly window: number;
  readonly lifeMs: number;
  dueMs: number;
  acked: number;
  readonly responses: Map<number, ModelResult>;
}

/**
 * The session of an entry's commands, the first command's sequence number, and the sequence number
 * up to which the client has acknowledged responses.
 */
export interface EntrySession {
  readonly nth: number;
  readonly sequence: number;
  readonly acked: number;
}

/** Returns the session that a command refers to, among those opened before its batch. */
export function sessionId(opened: readonly string[], nth: number): string {
  return opened[nth % Math.max(1, opened.length)] ?? "0000000000000001";
}

export class ModelSessions {
  /** The IDs of all sessions ever opened. */
  readonly opened: string[] = [];
  readonly #sessions: Map<string, ModelSession> = new Map();

  expire(clockMs: number): void {
    for (const [id, { dueMs }] of this.#sessions) if (dueMs <= clockMs) this.#sessions.delete(id);
  }

  open(id: string, { window, lifeMs }: { readonly window: number; readonly lifeMs: number }, clockMs: number): void {
    this.opened.push(id);
    this.#sessions.set(id, { window, lifeMs, dueMs: clockMs + lifeMs, acked: 0, responses: new Map() });
  }

  close(id: string): boolean {
    return this.#sessions.delete(id);
  }

  /** Applies a command at most once by calling `run`. Returns a string if the command must not be applied. */
  applyOnce(
    id: string,
    { sequence, acked }: { readonly sequence: number; readonly acked: number },
    clockMs: number,
    run: () => ModelResult,
  ): ModelResult | "sessionNotFound" | "sessionWindow" | "malformed" {
    const session = this.#sessions.get(id);
    if (session === undefined) return "sessionNotFound";
    if (acked >= sequence) return "malformed";
    session.dueMs = clockMs + session.lifeMs;
    session.acked = Math.max(session.acked, acked);
    if (sequence <= session.acked || sequence > session.acked + session.window) return "sessionWindow";
    const response = session.responses.get(sequence) ?? run();
    session.responses.set(sequence, response);
    return response;
  }
}
