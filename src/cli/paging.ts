/** --limit and --cursor, which all paged listings share. */
import { Option } from "commander";
import type { Page } from "../client/common-types.ts";
import { parseInteger, type CommandLine, type CommandResult } from "./command.ts";
import { CLI_PAGE_ENTRIES_DEFAULT } from "./limits.ts";

/** Maximum number of entries that a command lists. It is the most that one call returns. */
export const CLI_LISTING_MAX = 10_000;
export const PAGE_OPTIONS: readonly Option[] = [
  new Option("--limit <n>", `Maximum number of entries. Default: ${CLI_PAGE_ENTRIES_DEFAULT}`).argParser(parseInteger),
  new Option("--cursor <cursor>", "Continue after the page that printed this cursor"),
];

type PageRequest = Page & { readonly limit: number; readonly signal: AbortSignal };

export function pageOf(line: CommandLine, signal: AbortSignal): PageRequest {
  return { limit: line.number("limit") ?? CLI_PAGE_ENTRIES_DEFAULT, cursor: line.text("cursor"), signal };
}

/** Returns the result for a page, with a warning that says how to see what it leaves out. */
export function pageResult<P extends Page & { readonly isIncomplete?: boolean }>(json: P, text: string): CommandResult {
  if (json.cursor !== undefined)
    return { json, text, warning: `there are more entries; raise --limit, or continue with --cursor ${json.cursor}` };
  const warning = json.isIncomplete === true ? "the list is incomplete; narrow it by name or with --namespace" : undefined;
  return { json, text, warning };
}

/** Returns the negative result for a page without entries. It is not negative if another page follows. */
export function emptyPageResult<P extends Page>(json: P): CommandResult {
  return { ...pageResult(json, ""), isNegative: json.cursor === undefined };
}
