/** Commands that publish to a channel and subscribe to one. */
import type { ChannelEvent } from "../api.ts";
import { messageOf } from "../../../errors.ts";
import { NAMESPACE_OPTION, recipeCommand, untilInterrupted, rethrowAsUsageError, type ClientUse } from "../../../cli/client.ts";
import { parseInteger, isJson, type FeatureCli } from "../../../cli/command.ts";
import { EXIT, usageError } from "../../../cli/exit.ts";
import { escapeControlChars, formatCell } from "../../../cli/output.ts";
import { serverCommand } from "../../../cli/connection.ts";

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

const subscribe = serverCommand("channel subscribe <channel>")
  .description("Print the messages of a channel until interrupted.")
  .notes('Each line has a channel and a message, or is "gap" if messages may have been lost.')
  .addOption(NAMESPACE_OPTION)
  .option("--prefix", "Subscribe to all channels whose names start with CHANNEL")
  .option("--count <n>", "Exit after this many messages", parseInteger)
  .runs(async (line, io) => {
    let remaining = line.number("count", { min: 1 }) ?? Number.POSITIVE_INFINITY;
    const follow: ClientUse = async (client, signal) => {
      const subscription = client.channel(line.positional("channel")).subscribe({ prefix: line.flag("prefix"), signal });
      await subscription.ready();
      io.printStderr("subscribed");
      for await (const event of subscription) {
        await io.print(`${formatEvent(event, isJson(line, io))}\n`);
        if (event.kind === "message" && --remaining === 0) break;
      }
      return EXIT.ok;
    };
    return untilInterrupted(line, io, (client, signal) => follow(client, signal).catch(rethrowAsUsageError));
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

export const channelsCli: FeatureCli = { inspection: [publish, subscribe] };
