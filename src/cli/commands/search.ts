/** `search` finds keys by a substring of their name or value. */
import type { SearchOptions } from "../../client/inspection.ts";
import { EXIT } from "../exit.ts";
import { prefixOf } from "../key-range.ts";
import { formatCell, jsonKey } from "../output.ts";
import type { CliCommand } from "../command.ts";
import { formatRows, recipeCommand } from "../result-command.ts";
import { choiceOption } from "../command-line.ts";
import { PAGE_OPTIONS, pageOf, pageWarning } from "../paging.ts";

export const search: CliCommand = recipeCommand("search <text> [prefix]")
  .description("Find the keys under PREFIX whose name or value contains TEXT. The server does the search.")
  .addOption(choiceOption("--in <part>", "Where to look. Default: both", ["keys", "values", "both"]))
  .option("-i, --ignore-case", "Ignore the case of letters")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const { matches, cursor, revision } = await client.inspect.search(prefixOf(line), line.positional("text"), {
      in: line.text("in") as SearchOptions["in"],
      ignoreCase: line.flag("ignore-case"),
      ...pageOf(line, signal),
    });
    return {
      json: { matches: matches.map((match) => ({ ...match, key: jsonKey(match.key) })), cursor, revision },
      text: formatRows(matches.map(({ key, excerpt = "" }) => [formatCell(key), formatCell(excerpt)])),
      warning: pageWarning({ cursor }),
      code: matches.length === 0 && cursor === undefined ? EXIT.negative : EXIT.ok,
    };
  });
