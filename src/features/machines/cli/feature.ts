/** Commands that list and delete state machines. */
import { namespacedCommand } from "../../../cli/client.ts";
import type { FeatureCli } from "../../../cli/command.ts";
import { negativeError } from "../../../cli/exit.ts";
import { formatCell, formatColumns, formatNameInNamespace } from "../../../cli/output.ts";
import { emptyPageResult, PAGE_OPTIONS, pageOf, pageResult } from "../../../cli/paging.ts";
import { EngineError } from "../../../errors.ts";

const list = namespacedCommand("machine list [prefix]")
  .description("List the state machines whose name starts with PREFIX, with their version, size and position.")
  .addOptions(PAGE_OPTIONS)
  .runs(async (client, line, signal) => {
    const page = await client.inspect.listMachines({ prefix: line.optionalPositional("prefix"), ...pageOf(line, signal) });
    if (page.machines.length === 0) return emptyPageResult(page);
    const text = formatColumns(page.machines, {
      name: formatNameInNamespace,
      version: ({ version }) => version,
      revision: ({ revision }) => revision,
      "state bytes": ({ stateBytes }) => stateBytes,
      "stored bytes": ({ storedBytes }) => storedBytes,
      tail: ({ tailEntries }) => tailEntries,
      processes: ({ processes }) =>
        processes.map(({ version, isServing }) => `v${version}${isServing ? "" : " (not serving)"}`).join(", ") || "-",
    });
    return pageResult(page, text);
  });

const del = namespacedCommand("machine delete <name>")
  .description("Delete a state machine with its state. The processes that have it open stop serving it.")
  .runs(async (client, line, signal) => {
    const name = line.positional("name");
    await client.admin.deleteMachine(name, { signal }).catch((error: unknown) => {
      throw EngineError.is(error, "NOT_FOUND") ? negativeError(`machine ${JSON.stringify(name)} not found`) : error;
    });
    return { json: { name, status: "deleted" }, text: `machine ${formatCell(name)} deleted\n` };
  });

export const machinesCli: FeatureCli = { inspection: [list, del] };
