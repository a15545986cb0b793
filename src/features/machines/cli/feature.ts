/** Commands that list, read, change, upgrade and delete state machines. */
import { namespacedCommand } from "../../../cli/client.ts";
import type { FeatureCli } from "../../../cli/command.ts";
import { negativeError, toExitError } from "../../../cli/exit.ts";
import { JsonText } from "../../../cli/json-text.ts";
import { escapeControlChars, formatCell, formatColumns, formatNameInNamespace } from "../../../cli/output.ts";
import { emptyPageResult, PAGE_OPTIONS, pageOf, pageResult } from "../../../cli/paging.ts";
import { EngineError } from "../../../errors.ts";
import { executeJson, getJson } from "../client/json-calls.ts";

/** A rejection handler that keeps the API's messages, for which etcd has no equivalent. */
function rethrowExplained(error: unknown): never {
  if (EngineError.is(error, "NOT_FOUND")) throw negativeError(error.message);
  const isAuth = EngineError.is(error, "UNAUTHENTICATED") || EngineError.is(error, "PERMISSION_DENIED");
  throw EngineError.is(error) && !isAuth && error.code !== "ABORTED" ? toExitError(error, false) : error;
}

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
      processes: ({ processes, awaitsUpgrade }) =>
        (processes.map(({ version, isServing }) => `v${version}${isServing ? "" : " (not serving)"}`).join(", ") || "-") +
        (awaitsUpgrade ? " (to confirm the upgrade, run machine upgrade)" : ""),
    });
    return pageResult(page, text);
  });

const get = namespacedCommand("machine get <name> [path]")
  .description(
    "Print a machine's state as JSON, or the part at PATH, such as /owners/17. Exits with status 1 if nothing is there.",
  )
  .notes("A process that has the machine open serves the call.")
  .runs(async (client, line, signal) => {
    const path = line.optionalPositional("path") ?? "";
    const { value, ...position } = await getJson(client, line.positional("name"), path, { signal }).catch(rethrowExplained);
    return { json: { value: new JsonText(value), ...position }, text: `${escapeControlChars(value)}\n` };
  });

const execute = namespacedCommand("machine execute <name> <command-name> [input]")
  .description("Execute a command whose INPUT is JSON, and print its result. Exits with status 4 if the command throws.")
  .notes("A process that has the machine open validates the input, and returns the result.")
  .option("--idempotency-key <key>", "Makes the call safe to repeat")
  .runs(async (client, line, signal) => {
    const [name, command, input] = [line.positional("name"), line.positional("command-name"), line.optionalPositional("input")];
    const options = { idempotencyKey: line.text("idempotency-key"), signal };
    const { result, revision } = await executeJson(client, name, command, input, options).catch(rethrowExplained);
    if (result === undefined) return { json: { revision }, text: "" };
    return { json: { result: new JsonText(result), revision }, text: `${escapeControlChars(result)}\n` };
  });

const upgrade = namespacedCommand("machine upgrade <name>")
  .description("Confirm a manual upgrade, which cannot be undone, and wait until the new version has taken effect.")
  .runs(async (client, line, signal) => {
    const name = line.positional("name");
    const { machines } = await client.inspect.listMachines({ prefix: name, signal });
    const before = machines.find((each) => each.name === name && each.namespace === "")?.version;
    const version = await client.admin.upgradeMachine(name, { signal }).catch(rethrowExplained);
    const status =
      version === before ? `is already at version ${version}, and no process has a newer one` : `is at version ${version}`;
    return { json: { name, version }, text: `machine ${formatCell(name)} ${status}\n` };
  });

const del = namespacedCommand("machine delete <name>")
  .description("Delete a state machine with its state, timers and effects. The processes that have it open stop serving it.")
  .runs(async (client, line, signal) => {
    const name = line.positional("name");
    await client.admin.deleteMachine(name, { signal }).catch((error: unknown) => {
      throw EngineError.is(error, "NOT_FOUND") ? negativeError(`machine ${JSON.stringify(name)} not found`) : error;
    });
    return { json: { name, status: "deleted" }, text: `machine ${formatCell(name)} deleted\n` };
  });

export const machinesCli: FeatureCli = { inspection: [list, get, execute, upgrade, del] };
