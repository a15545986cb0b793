/** Commands that publish to a channel and subscribe to one. */
import type { ChannelEvent } from "../api.ts";
import { EngineError, messageOf } from "../../../errors.ts";
import { doneIfInterrupted, withClient, type CommandClient } from "../../../cli/client.ts";
import { parseInteger } from "../../../cli/command-line.ts";
import { defineCommand, isJson, type CliCommand } from "../../../cli/command.ts";
import { EXIT, usageError, type ExitCode } from "../../../cli/exit.ts";
import { escapeControlChars, formatCell } from "../../../cli/output.ts";
import { REQUEST_OPTIONS } from "../../../cli/remote.ts";
import { NAMESPACE_OPTION, recipeCommand } from "../../../cli/result-command.ts";

const publish = recipeCommand("channel publish <channel> <message>")
  .description("Publish MESSAGE, which is JSON, to the current subscribers of a channel.")
  .runs(async (client, line, signal) => {
    const text = line.positional("message");
    try {
      JSON.parse(text);
    } catch {
      throw usageError(`MESSAGE must be JSON, such as '{"id":1}' or '"text"'`);
    }
    // The text is sent as it is, because parsing would round large integers.
    const codec = { encode: () => Buffer.from(text), decode: () => text };
    await client.channel(line.positional("channel"), { codec }).publish(text, { signal });
    return { json: {}, text: "published\n" };
  });

const subscribe = defineCommand("channel subscribe <channel>", REQUEST_OPTIONS)
  .description("Print the messages of a channel until interrupted.")
  .notes('Each line has a channel and a message, or is "gap" if messages may have been lost.')
  .addOption(NAMESPACE_OPTION)
  .option("--prefix", "Subscribe to all channels whose names start with CHANNEL")
  .option("--count <n>", "Exit after this many messages", parseInteger)
  .runs(async (line, io) => {
    let remaining = line.number("count") ?? Number.POSITIVE_INFINITY;
    if (remaining < 1) throw usageError("--count must be at least 1");
    const follow = async ({ client, signal }: CommandClient): Promise<ExitCode> => {
      try {
        const subscription = client.channel(line.positional("channel")).subscribe({ prefix: line.flag("prefix"), signal });
        await subscription.ready();
        io.printStderr("subscribed");
        for await (const event of subscription) {
          await io.print(`${formatEvent(event, isJson(line, io))}\n`);
          if (event.kind === "message" && --remaining === 0) break;
        }
        return EXIT.ok;
      } catch (error) {
        throw EngineError.is(error, "INVALID_ARGUMENT") ? usageError(error.message) : error;
      }
    };
    return withClient(line, io, follow).catch((error: unknown) => doneIfInterrupted(error, io));
  });

function formatEvent(event: ChannelEvent, asJson: boolean): string {
  if (event.kind === "gap") return asJson ? JSON.stringify(event) : "gap";
  try {
    if (asJson) return JSON.stringify(event);
    const data = event.kind === "message" ? JSON.stringify(event.data) : "(not JSON)";
    return escapeControlChars(`${formatCell(event.channel)} ${data}`);
  } catch (error) {
    // JSON.parse() accepts deeper nesting than JSON.stringify() does.
    return formatEvent({ kind: "invalid", channel: event.channel, issues: [{ message: messageOf(error) }] }, asJson);
  }
}

export const channelCommands: readonly CliCommand[] = [publish, subscribe];
