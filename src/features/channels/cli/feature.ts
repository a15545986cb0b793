/** Commands that publish to a channel and subscribe to one. */
import type { ChannelEvent } from "../api.ts";
import {
  NAMESPACE_OPTION,
  namespacedCommand,
  untilInterrupted,
  rethrowAsUsageError,
  type ClientUse,
} from "../../../cli/client.ts";
import { parseInteger, isJson, type FeatureCli } from "../../../cli/command.ts";
import { EXIT, usageError } from "../../../cli/exit.ts";
import { escapeControlChars, formatCell } from "../../../cli/output.ts";
import { serverCommand } from "../../../cli/connection.ts";
import { formatJson, JsonText } from "../../../cli/json-text.ts";
import { JSON_TEXT_CODEC } from "../client/channel-codec.ts";
import { bestEffort } from "../../../host/best-effort.ts";

const publish = namespacedCommand("channel publish <channel> <message>")
  .description("Publish MESSAGE, which is JSON, to the current subscribers of a channel.")
  .runs(async (client, line, signal) => {
    const text = line.positional("message");
    if (bestEffort((): unknown => JSON.parse(text)) === undefined)
      throw usageError(`MESSAGE must be JSON, such as '{"id":1}' or '"text"'`);
    await client.channel(line.positional("channel"), { codec: JSON_TEXT_CODEC }).publish(text, { signal });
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
      const channel = client.channel<string>(line.positional("channel"), { codec: JSON_TEXT_CODEC });
      const subscription = channel.subscribe({ asPrefix: line.flag("prefix"), signal });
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

function formatEvent(event: ChannelEvent<string>, asJson: boolean): string {
  if (asJson) return formatJson(event.kind === "message" ? { ...event, data: new JsonText(event.data) } : event);
  if (event.kind === "gap") return "gap";
  return escapeControlChars(`${formatCell(event.channel)} ${event.kind === "message" ? event.data : "(not JSON)"}`);
}

export const channelsCli: FeatureCli = { inspection: [publish, subscribe] };
