/** Commands that inspect distributions and change their items. */
import { DISTRIBUTIONS_PREFIX } from "../client/distribution-keys.ts";
import type { CliCommand, FeatureCli } from "../../../cli/command.ts";
import { escapeControlChars, formatRows } from "../../../cli/output.ts";
import { PAGE_OPTIONS, pageOf, CLI_LISTING_MAX, pageResult } from "../../../cli/paging.ts";
import { namespacedCommand } from "../../../cli/client.ts";
import { decodeCursor, encodeCursor } from "../../../client/cursor.ts";
import { checkNumber } from "../../../client/validation.ts";
import type { Primitives } from "../../../client/primitives.ts";

/** Returns the next `limit` names that have any keys. Takes one read per name. */
async function readNames(client: Primitives, after: string | undefined, limit: number, signal: AbortSignal): Promise<string[]> {
  const names: string[] = [];
  const end = `${DISTRIBUTIONS_PREFIX.slice(0, -1)}0`;
  while (names.length < limit) {
    const last = names.at(-1) ?? after;
    const start = last === undefined ? DISTRIBUTIONS_PREFIX : `${DISTRIBUTIONS_PREFIX}${last}0`;
    const [first] = (await client.range({ start, end }, { signal, limit: 1, keysOnly: true })).kvs;
    if (first === undefined) break;
    names.push(first.key.slice(DISTRIBUTIONS_PREFIX.length).split("/", 1)[0]!);
  }
  return names;
}

const list = namespacedCommand("distribution list")
  .description("Show the number of items and replicas of each distribution.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const { limit, cursor } = pageOf(line, signal);
    checkNumber(limit, "limit", { min: 1, max: CLI_LISTING_MAX });
    const after = cursor === undefined ? undefined : Buffer.from(decodeCursor("names", cursor)).toString();
    const names = await readNames(client, after, limit + 1, signal);
    const next = names.length > limit ? encodeCursor("names", Buffer.from(names[limit - 1]!)) : undefined;
    const distributions = [];
    for (const name of names.slice(0, limit)) {
      const { replicas, vacancies, unowned } = await client.distribution(name).getStatus();
      const items = replicas.reduce((sum, replica) => sum + replica.items.length, unowned.length);
      distributions.push({ name, items, unowned: unowned.length, replicas: replicas.length, vacancies });
    }
    const rows = distributions.map((row) => [row.name, row.items, row.unowned, row.replicas, row.vacancies]);
    return pageResult(
      { distributions, cursor: next },
      formatRows([["NAME", "ITEMS", "UNOWNED", "REPLICAS", "VACANCIES"], ...rows]),
    );
  });

const get = namespacedCommand("distribution get <name>")
  .description("Show which replica owns which items of a distribution.")
  .runs(async (client, line) => {
    const json = await client.distribution(line.positional("name")).getStatus();
    const rows = json.replicas.map(({ owner, isStandby, items }) => [owner, isStandby ? "standby" : "active", items.join(" ")]);
    if (json.unowned.length > 0) rows.push(["-", "unowned", json.unowned.join(" ")]);
    return { json, text: formatRows([["OWNER", "STATE", "ITEMS"], ...rows]) };
  });

function changeCommand(method: "add" | "remove", summary: string, outcome: string): CliCommand {
  return namespacedCommand(`distribution ${method} <name> <item>`)
    .description(summary)
    .runs(async (client, line) => {
      const name = line.positional("name");
      const item = line.positional("item");
      const distribution = client.distribution(name);
      await distribution[method](item);
      // Items may be added before the first replica starts, but a mistyped name is more likely.
      const isUnused = (await distribution.getStatus()).replicas.length === 0;
      const note = isUnused ? ", but the distribution has no replicas; check its name with d-engine distribution list" : "";
      return { json: { name, item }, text: `item ${escapeControlChars(item)} ${outcome}${note}\n` };
    });
}

export const distributionsCli: FeatureCli = {
  inspection: [
    list,
    get,
    changeCommand("add", "Add ITEM to a distribution. One of the replicas starts working on it.", "added"),
    changeCommand("remove", "Remove ITEM from a distribution. Its owner stops working on it.", "removed"),
  ],
};
