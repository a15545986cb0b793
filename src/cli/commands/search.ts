/** `search` finds keys by a substring of their name or value. */
import type { SearchOptions } from "../../client/inspection.ts";
import { formatCell, jsonKey, formatRows } from "../output.ts";
import { choiceOption, type CliCommand } from "../command.ts";
import { PAGE_OPTIONS, pageOf, emptyPageResult, pageResult } from "../paging.ts";
import { namespacedCommand } from "../client.ts";

export const search: CliCommand = namespacedCommand("search <text> [prefix]")
  .description("Find the keys under PREFIX whose name or value contains TEXT. The server does the search.")
  .addOption(choiceOption("--in <part>", "Where to look. Default: both", ["keys", "values", "both"]))
  .option("-i, --ignore-case", "Ignore the case of letters")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const prefix = line.optionalPositional("prefix");
    const { matches, cursor, revision } = await client.inspect.search(
      prefix ? { prefix } : { all: true },
      line.positional("text"),
      {
        in: line.text("in") as SearchOptions["in"],
        ignoreCase: line.flag("ignore-case"),
        ...pageOf(line, signal),
      },
    );
    const json = { matches: matches.map((match) => ({ ...match, key: jsonKey(match.key) })), cursor, revision };
    const rows = matches.map(({ key, excerpt = "" }) => [formatCell(key), formatCell(excerpt)]);
    return rows.length === 0 ? emptyPageResult(json) : pageResult(json, formatRows(rows));
  });
