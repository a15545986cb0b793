/** Commands that inspect distributions and change their items. */
import { DISTRIBUTIONS_PREFIX } from "../../recipes/distributions/distribution-keys.ts";
import { readRecipeNames } from "../../recipes/recipe-names.ts";
import type { CliCommand } from "../command.ts";
import { CLI_DISTRIBUTIONS_MAX } from "../limits.ts";
import { escapeControlChars } from "../output.ts";
import { formatRows, recipeCommand } from "../recipe-command.ts";

const list = recipeCommand("distribution list")
  .description("Show the number of items and replicas of each distribution.")
  .runs(async (client) => {
    const json = [];
    for (const name of await readRecipeNames(client, DISTRIBUTIONS_PREFIX, CLI_DISTRIBUTIONS_MAX)) {
      const { replicas, vacancies, unowned } = await client.distribution(name).status();
      const items = replicas.reduce((sum, replica) => sum + replica.items.length, unowned.length);
      json.push({ name, items, unowned: unowned.length, replicas: replicas.length, vacancies });
    }
    const rows = json.map((row) => [row.name, row.items, row.unowned, row.replicas, row.vacancies]);
    return { json, text: formatRows([["NAME", "ITEMS", "UNOWNED", "REPLICAS", "VACANCIES"], ...rows]) };
  });

const get = recipeCommand("distribution get <name>")
  .description("Show which replica owns which items of a distribution.")
  .runs(async (client, line) => {
    const json = await client.distribution(line.positional("name")).status();
    const rows = json.replicas.map(({ owner, isStandby, items }) => [owner, isStandby ? "standby" : "active", items.join(" ")]);
    if (json.unowned.length > 0) rows.push(["-", "unowned", json.unowned.join(" ")]);
    return { json, text: formatRows([["OWNER", "STATE", "ITEMS"], ...rows]) };
  });

function changeCommand(method: "add" | "remove", summary: string, outcome: string): CliCommand {
  return recipeCommand(`distribution ${method} <name> <item>`)
    .description(summary)
    .runs(async (client, line) => {
      const [name, item] = [line.positional("name"), line.positional("item")];
      const distribution = client.distribution(name);
      await distribution[method](item);
      // Items may be added before the first replica starts, but a mistyped name is more likely.
      const isUnused = (await distribution.status()).replicas.length === 0;
      const note = isUnused ? ", but the distribution has no replicas; check its name with d-engine distribution list" : "";
      return { json: { name, item }, text: `item ${escapeControlChars(item)} ${outcome}${note}\n` };
    });
}

export const distributionCommands: readonly CliCommand[] = [
  list,
  get,
  changeCommand("add", "Add ITEM to a distribution. One of the replicas starts working on it.", "added"),
  changeCommand("remove", "Remove ITEM from a distribution. Its owner stops working on it.", "removed"),
];
