/** A context for testing one of the components of KvState by itself. */
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { RESULT_BYTES_MAX } from "../../../core/limits.ts";
import { toWire } from "../../../errors.ts";
import type { ReadContext } from "../read-context.ts";
import { UnreadResponses } from "../unread-responses.ts";
import type { FromNode } from "../../../protocol/messages.ts";

export function createReadContext(
  machine: KvMachine,
  posted: FromNode[] = [],
  overrides: Partial<ReadContext> = {},
): ReadContext {
  const { maxResponseBytes = RESULT_BYTES_MAX } = overrides;
  return {
    machine,
    unread: new UnreadResponses(maxResponseBytes),
    maxResponseBytes,
    now: () => 0,
    clockMs: () => machine.clockMs,
    featureLevel: () => 1,
    post: (message) => posted.push(message),
    fail: (call, error) => posted.push({ kind: "failed", call, error: toWire(error) }),
    ...overrides,
  };
}
