/** Finds the queues, limiters, session stores and kinds of records that are running out of space, for the doctor. */
import { mapKey, mapKeyToBytes } from "../../core/bytes.ts";
import { RESERVED_SEGMENT } from "../../core/feature-keys.ts";
import { prefixSpan } from "../../core/key-spans.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { splitRecordKey } from "../../core/kv/unversioned/record-format.ts";
import { decodeText } from "../../host/text.ts";
import type { FeatureFinding } from "../../protocol/diagnostics-messages.ts";

const WARNING_FRACTION = 0.8;
const CRITICAL_FRACTION = 0.95;
/** The doctor examines this many prefixes of records, and reports at most on the fullest few. */
const DOCTOR_PREFIXES_MAX = 1_000;
const DOCTOR_FINDINGS_MAX = 20;
const FEATURE_DIRECTORY = new RegExp(`${RESERVED_SEGMENT}[^/]+/`);

/** How full a queue, for example, is. */
interface PrefixUsage {
  readonly noun: string;
  /** What it rejects once it reaches `maxBytes`, as a plural. */
  readonly rejects: string;
  readonly bytes: number;
  readonly maxBytes: number;
}

export interface UsageSource {
  /** For the doctor. Returns undefined if the prefix has none of its records. */
  readonly usageOf?: (machine: KvMachine, prefix: Uint8Array) => PrefixUsage | undefined;
}

interface Usage {
  readonly subject: string;
  readonly consequence: string;
  readonly bytes: number;
  readonly maxBytes: number;
}

/** Yields the first prefixes that have records, with one character per byte. */
export function* examinedPrefixes({ unversioned }: KvMachine): Iterable<string> {
  for (let i = 0, position = ""; i < DOCTOR_PREFIXES_MAX; i++) {
    const ref = unversioned.table?.cursor({ start: mapKeyToBytes(position), end: undefined }, "ascending").next() ?? 0;
    if (ref === 0) return;
    const prefixText = mapKey(splitRecordKey(unversioned.key(ref)).prefix);
    yield prefixText;
    // The keys of all its records start with the prefix and this byte.
    position = prefixSpan(`${prefixText}\xff`)[1];
  }
}

export function diagnoseSpace(machine: KvMachine, features: readonly UsageSource[]): FeatureFinding[] {
  return [...kindUsages(machine), ...prefixUsages(machine, features)]
    .filter((usage) => fractionOf(usage) >= WARNING_FRACTION)
    .toSorted((a, b) => fractionOf(b) - fractionOf(a))
    .slice(0, DOCTOR_FINDINGS_MAX)
    .map(toFinding);
}

/** Many small prefixes can fill their kind's space before any of them looks full. */
function* kindUsages({ data: { budget } }: KvMachine): Iterable<Usage> {
  for (const kind of budget.kinds) {
    const bytes = budget.usedBytes(kind);
    if (kind.isEvictable || bytes === 0) continue;
    const maxBytes = bytes + budget.freeBytes(kind);
    yield { subject: `the space for all ${kind.name}`, consequence: "new ones are rejected", bytes, maxBytes };
  }
}

function* prefixUsages(machine: KvMachine, features: readonly UsageSource[]): Iterable<Usage> {
  for (const prefixText of examinedPrefixes(machine)) {
    const prefix = mapKeyToBytes(prefixText);
    for (const { usageOf } of features) {
      const usage = usageOf?.(machine, prefix);
      if (usage === undefined || usage.bytes === 0) continue;
      const name = (decodeText(prefix) ?? prefixText).replace(FEATURE_DIRECTORY, "").slice(0, -1);
      yield { ...usage, subject: `${usage.noun} ${JSON.stringify(name)}`, consequence: `it rejects new ${usage.rejects}` };
    }
  }
}

function fractionOf({ bytes, maxBytes }: Usage): number {
  return bytes / Math.max(bytes, maxBytes);
}

function toFinding(usage: Usage): FeatureFinding {
  const { subject, consequence, bytes } = usage;
  const fraction = fractionOf(usage);
  return {
    check: "quota",
    severity: fraction >= CRITICAL_FRACTION ? "critical" : "warning",
    message: `${subject} is ${Math.floor(100 * fraction)}% full, with ${bytes} bytes; once it is full, ${consequence}`,
    advice:
      "Find out what is filling it, such as a queue that needs more workers. Delete other data, " +
      "or raise limits.maxDataBytes (D_ENGINE_LIMITS_MAX_DATA_BYTES) on every member.",
  };
}
