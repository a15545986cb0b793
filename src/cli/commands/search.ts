/** `search` finds keys by a substring of their name or value. */
import type { SearchOptions } from "../../client/inspection.ts";
import { EXIT } from "../exit.ts";
import { prefixOf } from "../key-range.ts";
import { formatCell, jsonKey } from "../output.ts";
import type { CliCommand } from "../command.ts";
import { formatRows, recipeCommands } from "../recipe-command.ts";

export const search: CliCommand = recipeCommands("keys")(
  {
    name: "search",
    summary: "Find the keys under PREFIX whose name or value contains TEXT. The server does the search.",
    positionals: [{ name: "text" }, { name: "prefix", optional: true }],
    options: [
      { name: "in", kind: "text", choices: ["keys", "values", "both"], help: "Where to look. Default: both" },
      { name: "ignore-case", short: "i", kind: "flag", help: "Ignore the case of letters" },
      { name: "limit", kind: "number", value: "N", help: "Maximum number of matches, up to 10000. Default: 100" },
      { name: "after", kind: "text", value: "KEY", help: "Continue after this key" },
    ],
  },
  async (client, line, signal) => {
    const { matches, more, revision } = await client.inspect.search(prefixOf(line), line.positional("text"), {
      in: line.text("in") as SearchOptions["in"],
      ignoreCase: line.flag("ignore-case"),
      limit: line.number("limit"),
      after: line.text("after"),
      signal,
    });
    return {
      json: { matches: matches.map((match) => ({ ...match, key: jsonKey(match.key) })), more, revision },
      text: formatRows(matches.map(({ key, excerpt = "" }) => [formatCell(key), formatCell(excerpt)])),
      warning: more ? "there are more matches; raise --limit, or continue with --after" : undefined,
      code: matches.length === 0 ? EXIT.negative : EXIT.ok,
    };
  },
);
