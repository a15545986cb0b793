/** Validates `unique`, `throttle` and `debounce`, and derives the name of a job's key (state/jobs/deduplication-keys.ts). */
import { invalidArgument } from "../../../errors.ts";
import { toBytes } from "../../../client/calls/arguments.ts";
import { checkNumber, checkOptions, checkName } from "../../../client/validation.ts";
import type { AddOptions } from "../api.ts";
import { JOB_DELAY_RANGE, JOB_DELAY_MS_MAX, DEBOUNCE_WAIT_FACTOR_DEFAULT } from "../limits.ts";
import { KEY_MODES, type NewJob } from "../commands/job-commands.ts";

type KeyArguments = Pick<NewJob, "key" | "keyWindowMs"> & Pick<AddOptions, "delayMs">;

export const KEY_GROUP_SEPARATOR = 0xff;
const NO_KEY: KeyArguments = { key: new Uint8Array(0), keyWindowMs: 0 };
const KNOWN_OF_MODES = {
  unique: new Set(["key"]),
  throttle: new Set(["key", "windowMs"]),
  debounce: new Set(["key", "delayMs", "maxWaitMs"]),
};

/** Converts the option `unique`, `throttle` or `debounce` to the arguments of a command. */
export function toKeyArguments(options: AddOptions): KeyArguments {
  const { unique, throttle, debounce } = options;
  if (unique === undefined && throttle === undefined && debounce === undefined) return NO_KEY;
  const [mode, other] = (["unique", "throttle", "debounce"] as const).filter((each) => options[each] !== undefined);
  if (other !== undefined) throw invalidArgument(other, `cannot be combined with ${mode}`);
  checkOptions(options[mode!], KNOWN_OF_MODES[mode!], mode!);
  checkName(options[mode!]?.key as string, `${mode}.key`);
  // One tenant's key must not absorb another's job. No text contains the separator.
  const scope = options.group === undefined ? [] : [KEY_GROUP_SEPARATOR, ...toBytes(options.group, "group")];
  const key = Uint8Array.of(KEY_MODES.indexOf(mode!), ...toBytes(options[mode!]!.key, "key"), ...scope);
  if (throttle !== undefined)
    checkNumber(throttle.windowMs ?? Number.NaN, "throttle.windowMs", { min: 1, max: JOB_DELAY_MS_MAX });
  if (debounce === undefined) return { key, keyWindowMs: throttle?.windowMs ?? 0 };
  if (options.delayMs !== undefined) throw invalidArgument("delayMs", "cannot be combined with debounce, which has its own");
  if (options.id !== undefined)
    throw invalidArgument("id", "cannot be combined with debounce, because it would drop newer payloads");
  checkNumber(debounce.delayMs ?? Number.NaN, "debounce.delayMs", JOB_DELAY_RANGE);
  const { delayMs, maxWaitMs = DEBOUNCE_WAIT_FACTOR_DEFAULT * delayMs } = debounce;
  checkNumber(maxWaitMs, "debounce.maxWaitMs", { min: delayMs, max: Number.POSITIVE_INFINITY, integer: false });
  return { key, keyWindowMs: Math.min(JOB_DELAY_MS_MAX, Math.ceil(maxWaitMs)), delayMs };
}
