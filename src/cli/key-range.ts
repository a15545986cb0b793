/** Converts KEY [END] and the options --prefix, --from-key and --all to an etcd key range. */
import { Option } from "commander";
import type { Target } from "../client/kv.ts";
import { encodeText } from "../host/text.ts";
import { equalBytes, prefixEnd, compareBytes } from "../core/bytes.ts";

import { usageError } from "./exit.ts";
import type { CommandLine } from "./command.ts";

export const RANGE_OPTIONS: readonly Option[] = [
  new Option("-p, --prefix", "Match all keys with the prefix KEY"),
  new Option("--from-key", "Match all keys greater than or equal to KEY"),
  new Option("--all", "Match all keys. Omit KEY"),
];

/** As a key, the lowest one. As the end of a range, no upper bound. */
export const ZERO_KEY: Uint8Array = Uint8Array.of(0);

export interface KeyRangeFields {
  readonly key: Uint8Array;
  readonly range_end: Uint8Array;
}

/** Throws ExitError (usage). */
export function parseKeyRange(line: CommandLine): KeyRangeFields {
  const key = line.optionalPositional("key");
  const end = line.optionalPositional("end");
  const rangeFlags = ["prefix", "from-key", "all"].filter((name) => line.flag(name));
  if (rangeFlags.length > 1) throw usageError(`--${rangeFlags.join(" and --")} are mutually exclusive`);
  if (line.flag("all")) {
    if (key !== undefined) throw usageError("KEY cannot be used with --all");
    return { key: ZERO_KEY, range_end: ZERO_KEY };
  }
  if (key === undefined) throw usageError("missing argument KEY; use --all to match every key");
  if (end !== undefined && rangeFlags.length > 0) throw usageError(`END cannot be used with --${rangeFlags[0] ?? ""}`);
  const bytes = encodeText(key);
  if (line.flag("prefix")) {
    if (bytes.length === 0) throw usageError("an empty prefix matches every key: use --all instead");
    return { key: bytes, range_end: prefixRangeEnd(bytes) };
  }
  if (line.flag("from-key")) return { key: bytes.length === 0 ? ZERO_KEY : bytes, range_end: ZERO_KEY };
  if (bytes.length === 0) throw usageError("KEY must not be empty");
  return { key: bytes, range_end: end === undefined ? new Uint8Array(0) : encodeText(end) };
}

/** Returns the `range_end` that selects all keys with the prefix. */
export function prefixRangeEnd(prefix: Uint8Array): Uint8Array {
  return prefixEnd(prefix) ?? ZERO_KEY;
}

/** Converts an etcd key range to the client's form. */
export function clientTargetOf({ key, range_end: end }: KeyRangeFields): Target {
  if (end.length === 0) return key;
  return equalBytes(end, ZERO_KEY) ? { start: key } : { start: key, end };
}

/** Returns whether END is not greater than KEY. */
export function isEmptyKeyRange({ key, range_end: end }: KeyRangeFields): boolean {
  return end.length > 0 && !equalBytes(end, ZERO_KEY) && compareBytes(key, end) >= 0;
}
