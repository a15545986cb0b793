/** Commands that inspect distributions and change their items. */
import { DISTRIBUTIONS_PREFIX } from "../client/distribution-keys.ts";
import type { CliCommand } from "../../../cli/command.ts";
import { escapeControlChars } from "../../../cli/output.ts";
import { formatRows, recipeCommand } from "../../../cli/result-command.ts";
import { PAGE_OPTIONS, readNamePage, pageOf, pageWarning } from "../../../cli/paging.ts";

const list = recipeCommand("distribution list")
  .description("Show the number of items and replicas of each distribution.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const page = await readNamePage(client, DISTRIBUTIONS_PREFIX, pageOf(line, signal));
    const distributions = [];
    for (const name of page.names) {
      const { replicas, vacancies, unowned } = await client.distribution(name).status();
      const items = replicas.reduce((sum, replica) => sum + replica.items.length, unowned.length);
      distributions.push({ name, items, unowned: unowned.length, replicas: replicas.length, vacancies });
    }
    const rows = distributions.map((row) => [row.name, row.items, row.unowned, row.replicas, row.vacancies]);
    return {
      json: { distributions, cursor: page.cursor },
      warning: pageWarning(page),
      text: formatRows([["NAME", "ITEMS", "UNOWNED", "REPLICAS", "VACANCIES"], ...rows]),
    };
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
