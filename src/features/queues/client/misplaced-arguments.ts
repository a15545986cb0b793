/** Catches calls that pass their arguments in the order of BullMQ or pg-boss, which would silently store the wrong payload. */
import { warnApplication } from "../../../client/settings.ts";
import { invalidArgument } from "../../../errors.ts";
import type { AddOptions } from "../api.ts";
import type { FeatureHost } from "../../../client/scope/scope.ts";
import { RECURRENCE_OPTIONS } from "../../../client/supervision/recurrence-parser.ts";
import { KNOWN_ADD } from "./queue-options.ts";
import type { QueueContext } from "./queue-context.ts";

/** The options of add() that are also common properties of a payload, and a payload that could be the name of a job. */
const AMBIGUOUS_OPTIONS: ReadonlySet<string> = new Set(["id", "name", "group", "priority"]);
const JOB_NAME = /^[a-z][\w .:-]{0,63}$/i;
const ADD_ADVICE = "add() takes (data, options); to name a job, call add(data, { name })";
const warnedOfNames = new WeakSet<FeatureHost>();

/**
 * Catches add(name, data, options) as in BullMQ, which would store the name as the payload. A call that may be correct warns
 * once.
 */
export function checkNotNamed({ scope, name, schema }: QueueContext, data: unknown, options: AddOptions, third: unknown): void {
  const keys = Object.keys(typeof options === "object" ? (options ?? {}) : {});
  const unknown = keys.find((key) => !KNOWN_ADD.has(key));
  if (third !== undefined) throw invalidArgument("options", `must be the last argument. ${ADD_ADVICE}`);
  if (unknown !== undefined)
    throw invalidArgument("options", `unknown option ${unknown}; valid options are ${[...KNOWN_ADD].join(", ")}. ${ADD_ADVICE}`);
  if (!(keys.includes("id") || keys.includes("name")) || data === options.id || data === options.name) return;
  if (schema !== undefined || warnedOfNames.has(scope.host)) return;
  if (!keys.every((key) => AMBIGUOUS_OPTIONS.has(key)) || !JOB_NAME.test(data as string)) return;
  warnedOfNames.add(scope.host);
  /**
   * @message stores a string as the payload
   * You have probably called d-engine's own `add()` with BullMQ's arguments, so the job's name became its data. Call
   * `add(data, { name })`.
   */
  const problem = `queue ${name} stores a string as the payload, and takes { ${keys.join(", ")} } as options`;
  const message = `${problem}. ${ADD_ADVICE}. If this is intended, give the queue a schema or use addBulk()`;
  warnApplication(scope.host.log, message);
}

/** Our options, and those that BullMQ and pg-boss have in their place. */
const SCHEDULE_OPTION_NAMES = new Set([...RECURRENCE_OPTIONS, ...KNOWN_ADD, "tz", "timezone", "data", "opts"]);

/** Catches upsertSchedule(name, when, options), in the order of schedule(), and BullMQ's template of a job. */
export function checkNotOptions(data: unknown): void {
  const keys = Object.keys(typeof data === "object" ? (data ?? {}) : {}).filter((key) => key !== "name" && key !== "id");
  if (keys.length === 0 || !keys.every((key) => SCHEDULE_OPTION_NAMES.has(key))) return;
  const advice = "upsertSchedule() takes (name, when, data, options); if this is the payload, pass {} as the options";
  throw invalidArgument("data", `looks like options, because it has ${keys.join(", ")}. ${advice}`);
}
