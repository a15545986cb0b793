/** What a node does for tasks: it examines their run logs (docs/formats.md) for the doctor. */
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { RUN_LOG_SUFFIX } from "../../../core/feature-keys.ts";
import { decodeJson, decodeText } from "../../../host/text.ts";
import type { LookupContext, NodeFeature } from "../../../node/feature-hooks.ts";
import type { FeatureFinding } from "../../../protocol/diagnostics-messages.ts";

const EXAMINED_LOGS_MAX = 1_000;
/** Ten runs with ordinary errors take far less. */
const EXAMINED_LOG_BYTES_MAX = 64 << 10;
const FINDINGS_MAX = 20;
const EVENT_LENGTH_MAX = 500;
const ADVICE =
  "Look at the log of that application, and restart it if it hangs. This finding ends five minutes after the last event.";

/** Any user who may run a task can write anything to its log. */
interface UncheckedLog {
  readonly kind?: unknown;
  readonly consecutiveFailures?: unknown;
  readonly lastFailure?: {
    readonly outcome?: unknown;
    readonly owner?: unknown;
    readonly error?: { readonly message?: unknown };
  };
}

function* diagnoseSingletons({ machine: { data } }: LookupContext): Generator<FeatureFinding> {
  for (const key of Iterator.from(data.runLogs.values()).take(EXAMINED_LOGS_MAX)) {
    const ref = key.endsWith(RUN_LOG_SUFFIX) ? data.live(mapKeyToBytes(key)) : 0;
    const value = ref === 0 ? undefined : data.table.value(ref);
    const event =
      value === undefined || value.length > EXAMINED_LOG_BYTES_MAX ? undefined : describeEvent(decodeJson(value) ?? {});
    if (event === undefined) continue;
    const name = JSON.stringify(decodeText(mapKeyToBytes(key.slice(0, -RUN_LOG_SUFFIX.length))));
    yield { check: "task", severity: "warning", message: `task ${name} ${event.slice(0, EVENT_LENGTH_MAX)}`, advice: ADVICE };
  }
}

/** A singleton's log has only failures and takeovers, and expires a few minutes after the last. One failure is no finding. */
function describeEvent({ kind, consecutiveFailures, lastFailure }: UncheckedLog): string | undefined {
  const [owner, message] = [lastFailure?.owner, lastFailure?.error?.message];
  if (kind !== "singleton" || typeof owner !== "string" || typeof message !== "string") return undefined;
  if (lastFailure?.outcome === "lost") return `has moved: ${message}`;
  return consecutiveFailures === 1 ? undefined : `keeps failing, last on ${owner}: ${message}`;
}

export const TASK_NODE: NodeFeature = { diagnose: (context) => diagnoseSingletons(context).take(FINDINGS_MAX).toArray() };
