/** --limit and --cursor, which all paged listings share. */
import { Option } from "commander";
import type { Client } from "../client/client.ts";
import type { Page } from "../client/common-types.ts";
import { decodeCursor, encodeCursor } from "../client/cursor.ts";
import { checkNumber } from "../client/validation.ts";
import { readRecipeNames } from "../client/scope/recipe-names.ts";
import { CLI_LISTING_MAX } from "./limits.ts";
import { parseInteger, type CommandLine } from "./command-line.ts";

/** Default number of entries in a page. Each distribution or rate limiter takes a round trip. */
const CLI_PAGE_ENTRIES_DEFAULT = 100;
export const PAGE_OPTIONS: readonly Option[] = [
  new Option("--limit <n>", `Maximum number of entries. Default: ${CLI_PAGE_ENTRIES_DEFAULT}`).argParser(parseInteger),
  new Option("--cursor <cursor>", "Continue after the page that printed this cursor"),
];

type PageRequest = Page & { readonly limit: number; readonly signal: AbortSignal };

export function pageOf(line: CommandLine, signal: AbortSignal): PageRequest {
  return { limit: line.number("limit") ?? CLI_PAGE_ENTRIES_DEFAULT, cursor: line.text("cursor"), signal };
}

/** Says how to see what a page leaves out. */
export function pageWarning({ cursor, isIncomplete }: Page & { readonly isIncomplete?: boolean }): string | undefined {
  if (cursor !== undefined) return `there are more entries; raise --limit, or continue with --cursor ${cursor}`;
  return isIncomplete === true ? "the list is incomplete; narrow it by name or with --namespace" : undefined;
}

/** Returns a page of the names of a recipe that `client.inspect` does not list. */
export async function readNamePage(
  client: Client,
  prefix: string,
  { limit, cursor, signal }: PageRequest,
): Promise<Page & { readonly names: readonly string[] }> {
  checkNumber(limit, "limit", { min: 1, max: CLI_LISTING_MAX });
  const after = cursor === undefined ? undefined : Buffer.from(decodeCursor("names", cursor)).toString();
  const names = await readRecipeNames(client, prefix, limit + 1, { after, signal });
  const next = names.length > limit ? encodeCursor("names", Buffer.from(names[limit - 1]!)) : undefined;
  return { names: names.slice(0, limit), cursor: next };
}
