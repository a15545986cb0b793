/** `elect` campaigns in an election or observes its leaders. */
import { doneIfInterrupted, withClient, type CommandClient } from "../client.ts";
import { isJson, OUTPUT_OPTION, printAnswer, type ProgramCommand, type World } from "../command.ts";
import { EXIT, usageError, type ExitCode } from "../exit.ts";
import { holdUntilEnd, TTL_OPTION, withHolding } from "../holding.ts";
import { jsonBytes, shown } from "../output.ts";
import { REMOTE_OPTIONS } from "../remote.ts";

export const elect: ProgramCommand = {
  spec: {
    name: "elect",
    summary:
      "Campaign in ELECTION and lead until interrupted. Reports when elected, and publishes VALUE to observers. With --listen, only observe the election.",
    words: [{ name: "election" }, { name: "value", optional: true }],
    options: [
      { name: "listen", short: "l", kind: "flag", help: "Print the current leader and each leader change" },
      TTL_OPTION,
      OUTPUT_OPTION,
      ...REMOTE_OPTIONS,
    ],
  },
  run: async (line, world) => {
    const name = line.word("election");
    const value = line.optionalWord("value");
    if (name === "") throw usageError("ELECTION must not be empty");
    if (line.flag("listen") && value !== undefined) throw usageError("VALUE cannot be used with --listen");
    if (!line.flag("listen") && value === undefined)
      throw usageError("missing argument VALUE, which observers see while this process is the leader");
    if (value === undefined) {
      const observing = withClient(line, world, (connected) => observe(connected, name, isJson(line, world), world));
      return observing.catch((error: unknown) => doneIfInterrupted(error, world));
    }
    return withHolding(line, world, { name, value }, async (holding) => {
      const { key, token } = holding.lock;
      await printAnswer(line, world, { key, value, token }, `${key}\n${value}\n`);
      return holdUntilEnd(holding);
    });
  },
};

async function observe({ client, signal }: CommandClient, name: string, json: boolean, world: World): Promise<ExitCode> {
  const election = client.election(name);
  // An observer waits out any outage, but the command must fail if there is no quorum to begin with.
  await election.leader({ signal });
  for await (const kv of election.observe({ signal })) {
    if (kv === undefined) continue;
    const leader = { key: jsonBytes(kv.keyBytes), value: jsonBytes(kv.value) };
    await world.print(json ? `${JSON.stringify(leader)}\n` : `${shown(kv.keyBytes)}\n${shown(kv.value)}\n`);
  }
  signal.throwIfAborted();
  return EXIT.done;
}
