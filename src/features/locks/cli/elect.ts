/** `elect` campaigns in an election or observes its leaders. */
import { doneIfInterrupted, withClient, type CommandClient } from "../../../cli/client.ts";
import { isJson, printResult, type CliCommand, type ProcessIo, defineCommand } from "../../../cli/command.ts";
import { EXIT, usageError, type ExitCode } from "../../../cli/exit.ts";
import { holdUntilAborted, TTL_OPTION, withLockHold } from "./holding.ts";
import { jsonBytes, formatBytes } from "../../../cli/output.ts";
import { REQUEST_OPTIONS } from "../../../cli/remote.ts";

export const elect: CliCommand = defineCommand("elect <election> [value]", REQUEST_OPTIONS)
  .description(
    "Campaign in ELECTION and lead until interrupted. Reports when elected, and publishes VALUE to observers. With --listen, only observe the election.",
  )
  .option("-l, --listen", "Print the current leader and each leader change")
  .addOption(TTL_OPTION)
  .runs(async (line, io) => {
    const name = line.positional("election");
    const value = line.optionalPositional("value");
    if (name === "") throw usageError("ELECTION must not be empty");
    if (line.flag("listen") && value !== undefined) throw usageError("VALUE cannot be used with --listen");
    if (!line.flag("listen") && value === undefined)
      throw usageError("missing argument VALUE, which observers see while this process is the leader");
    if (value === undefined) {
      const observing = withClient(line, io, (connected) => observe(connected, name, isJson(line, io), io));
      return observing.catch((error: unknown) => doneIfInterrupted(error, io));
    }
    return withLockHold(line, io, { name, value }, async (holding) => {
      const { key, token } = holding.lock;
      await printResult(line, io, { key, value, token }, `${key}\n${value}\n`);
      return holdUntilAborted(holding);
    });
  });

async function observe({ client, signal }: CommandClient, name: string, json: boolean, io: ProcessIo): Promise<ExitCode> {
  const election = client.election(name);
  // An observer waits out any outage, but the command must fail if there is no quorum to begin with.
  await election.leader({ signal });
  for await (const kv of election.watchLeader({ signal })) {
    if (kv === undefined) continue;
    const leader = { key: jsonBytes(kv.keyBytes), value: jsonBytes(kv.value) };
    await io.print(json ? `${JSON.stringify(leader)}\n` : `${formatBytes(kv.keyBytes)}\n${formatBytes(kv.value)}\n`);
  }
  return EXIT.ok;
}
