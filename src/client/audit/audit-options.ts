/** The option `audit` of Engine.open: its types, its checks and its defaults. */
import { resolve } from "node:path";
import { invalidArgument } from "../../errors.ts";
import { STANDARD_OUTPUT } from "../../host/node-line-output.ts";
import { checkChoice, checkNumber, checkOptions, describeValue } from "../checks.ts";

/**
 * How a call has ended. "ok" is a change that was made. "denied" is a call without the right for
 * it. "unauthenticated" is a call without a valid user, or a login that has failed. "failed" is a
 * change that was refused for another reason. "unknown" is a change that may have been made.
 */
export type AuditOutcome = "ok" | "denied" | "unauthenticated" | "failed" | "unknown";

/** Names lines that are left out. A line must match every list that the rule has. */
export interface AuditRule {
  readonly users?: readonly string[] | undefined;
  /** The names of operations as the lines have them, such as "Put" and "LeaseGrant". */
  readonly operations?: readonly string[] | undefined;
  /** A line matches if it has keys, and each of its keys and ranges lies within a prefix. */
  readonly prefixes?: readonly string[] | undefined;
  readonly outcomes?: readonly AuditOutcome[] | undefined;
}

/** The option `audit`. docs/auth.md describes the lines. */
export interface AuditOptions {
  /** The path of a file to which lines are appended, or "stdout". */
  readonly to: string;
  /** A line is left out if one of these rules matches it. There are at most 100. */
  readonly omit?: readonly AuditRule[] | undefined;
  /**
   * How many bytes of lines may wait to be written. Further lines are dropped and counted. From 64
   * KiB to 256 MiB. The default is 4 MiB.
   */
  readonly bufferBytesMax?: number | undefined;
  /**
   * How many denied and unauthenticated calls get a line in one second, in each thread. Further
   * ones are only counted, so that a stranger cannot fill the disk quickly. The default is 1,000.
   */
  readonly refusalsPerSecondMax?: number | undefined;
}

/** The option with its defaults. It is plain data. */
export type AuditSettings = { readonly [Name in keyof AuditOptions]-?: NonNullable<AuditOptions[Name]> };

const KNOWN: ReadonlySet<string> = new Set(["to", "omit", "bufferBytesMax", "refusalsPerSecondMax"]);
const KNOWN_OF_RULE: ReadonlySet<string> = new Set(["users", "operations", "prefixes", "outcomes"]);
const OUTCOMES: readonly AuditOutcome[] = ["ok", "denied", "unauthenticated", "failed", "unknown"];
const RULES_MAX = 100;

/** Throws INVALID_ARGUMENT. */
export function resolveAudit(options: AuditOptions | undefined): AuditSettings | undefined {
  if (options === undefined) return undefined;
  checkOptions(options, KNOWN, "audit");
  const { to, omit = [], bufferBytesMax = 4 << 20, refusalsPerSecondMax = 1_000 } = options;
  if (typeof to !== "string" || to === "")
    throw invalidArgument("audit.to", `it must be a path or "${STANDARD_OUTPUT}", not ${describeValue(to)}`);
  if (!Array.isArray(omit) || omit.length > RULES_MAX)
    throw invalidArgument("audit.omit", `it must be a list of at most ${RULES_MAX} rules`);
  checkNumber(bufferBytesMax, "audit.bufferBytesMax", { min: 64 << 10, max: 256 << 20 });
  checkNumber(refusalsPerSecondMax, "audit.refusalsPerSecondMax", { min: 1 });
  return { to: to === STANDARD_OUTPUT ? to : resolve(to), omit: omit.map(checkedRule), bufferBytesMax, refusalsPerSecondMax };
}

function checkedRule(rule: AuditRule): AuditRule {
  checkOptions(rule ?? null, KNOWN_OF_RULE, "audit.omit");
  const lists = Object.entries(rule).filter(([, list]) => list !== undefined);
  if (lists.length === 0) throw invalidArgument("audit.omit", "an empty rule would leave out every line");
  for (const [name, list] of lists) {
    if (!Array.isArray(list) || list.length === 0 || !list.every((each) => typeof each === "string"))
      throw invalidArgument("audit.omit", `${name} must be a list of texts, not ${describeValue(list)}`);
  }
  for (const outcome of rule.outcomes ?? []) checkChoice(outcome, "audit.omit", OUTCOMES);
  return Object.fromEntries(lists.map(([name, list]) => [name, [...(list as string[])]]));
}
