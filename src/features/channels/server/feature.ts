/**
 * Channels for other languages: a POST publishes, and a GET subscribes with server-sent events. The caller's own client
 * authorizes both, and counts them against its limits.
 */
import type { Channel, ChannelEvent } from "../api.ts";
import { overLimitError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../../host/limits.ts";
import { decodeText } from "../../../host/text.ts";
import type { ChannelSubscription } from "../client/channel-subscription.ts";
import { HTTP_WATCH_PROGRESS_MS } from "../../../server/limits.ts";
import { readJsonRequest, type Fields } from "../../../server/operations/schema.ts";
import { respondJson, type HttpCall } from "../../../server/http/http-call.ts";
import { toErrorBody } from "../../../server/http/http-errors.ts";
import { clientIn, toRoute } from "../../../server/operations/operation-api.ts";
import { ResponseBacklog, ResponseBacklogBudget } from "../../../server/http/response-backlog.ts";
import type { AdmittedRequest } from "../../../server/http/route.ts";
import { operation, SCHEMAS, type Operation } from "../../../server/operations/operation.ts";
import type { ServerFeature } from "../../../server/server-feature.ts";
import { JSON_TEXT_CODEC } from "../client/channel-codec.ts";
import { CHANNEL_WHOLE_MESSAGE_BYTES_MAX } from "../../../protocol/channel-batch.ts";

const PATH = "/v1/channels/{channel}/messages";
const { object, json, choice, described, STRING } = SCHEMAS;
/** A request's body cannot be sent in parts. */
const DATA = json(CHANNEL_WHOLE_MESSAGE_BYTES_MAX);
const PREFIX = described(choice("true", "false"), "Whether the name is a prefix.");

const PUBLISH = operation("Publish a message to the current subscribers.", `POST ${PATH}`, object({ data: DATA }), object({}));
const SUBSCRIBE: Operation = {
  ...operation("Subscribe. The events are message, gap, invalid and error.", `GET ${PATH}`, object({}), STRING, {
    prefix: PREFIX,
  }),
  responseType: "text/event-stream",
};

export const CHANNEL_SERVER: ServerFeature = {
  operations: { Publish: PUBLISH, Subscribe: SUBSCRIBE },
  routes({ backend }) {
    const unsent = new ResponseBacklogBudget(backend.maxWatchesBytes);
    const open = ({ caller }: AdmittedRequest, { channel, namespace }: Fields): Channel<string> =>
      clientIn(backend, caller, namespace).channel(channel as string, { codec: JSON_TEXT_CODEC });
    return [
      toRoute("Publish", PUBLISH, "write", async (request, parameters) => {
        const { data } = readJsonRequest(PUBLISH.body, decodeText(request.call.body) ?? "");
        await open(request, parameters).publish(data as string);
        respondJson(request.call, 200, {});
      }),
      toRoute("Subscribe", SUBSCRIBE, "continuous", (request, parameters) =>
        streamMessages(open(request, parameters), request, unsent),
      ),
    ];
  },
};

/** Sends the response headers once the subscription is in effect. If it fails later, the last event says why. */
async function streamMessages(
  channel: Channel<string>,
  { call, context }: AdmittedRequest,
  unsent: ResponseBacklogBudget,
): Promise<void> {
  // While an earlier response on this connection is being sent, the subscription would only accumulate messages.
  await call.drained();
  const subscription = channel.subscribe({ asPrefix: call.query.get("prefix") === "true" }) as ChannelSubscription<string>;
  let failure: unknown;
  context.onCancel((reason) => {
    failure = reason;
    void subscription.close();
  });
  await subscription.ready().catch((error: unknown) => Promise.reject((failure ?? error) as Error));
  call.onHalfClosed(() => void subscription.close());
  let isCongested = false;
  // Proxies close an idle stream.
  const keepAlive = setInterval(() => isCongested || call.write(":\n\n"), HTTP_WATCH_PROGRESS_MS);
  try {
    call.writeHead(200, { "content-type": "text/event-stream", "cache-control": "no-store" });
    // A browser reconnects by itself, and then sends this ID back.
    call.write(`id: 1\n\n${call.header("last-event-id") === undefined ? "" : formatEvent({ kind: "gap" })}`);
    if (call.method === "HEAD") await subscription.close();
    for await (const event of subscription) {
      const text = formatEvent(event);
      isCongested = !call.write(text);
      // What has just been written counts against the budget for responses.
      if (isCongested) await waitForDrain(call, Math.max(0, subscription.heldBytes - text.length), unsent);
      isCongested = false;
    }
  } catch (error) {
    failure ??= error;
  }
  clearInterval(keepAlive);
  await subscription.close();
  if (failure !== undefined) call.write(`event: error\ndata: ${JSON.stringify(toErrorBody(failure))}\n\n`);
  call.end();
}

/**
 * Counts the stream's unsent messages toward a shared budget. If that is exceeded, the stream with the most rejects with
 * OVERLOADED.
 */
async function waitForDrain(call: HttpCall, heldBytes: number, unsent: ResponseBacklogBudget): Promise<void> {
  const eviction = new Cancellation();
  const backlog = new ResponseBacklog(unsent, () => {
    const message = "the unread messages of event streams exceed their limit; read faster, and subscribe again";
    eviction.cancel(() => overLimitError(message, "unreadMessageBytes", unsent.budget.maxBytes, RETRY_AFTER_RESOURCE_MS));
  });
  backlog.add(heldBytes);
  await eviction.race(call.drained()).finally(() => backlog.release());
}

function formatEvent(event: ChannelEvent<string>): string {
  const channel = event.kind === "gap" ? "" : `"channel":${JSON.stringify(event.channel)}`;
  return `event: ${event.kind}\ndata: {${channel}${event.kind === "message" ? `,"data":${event.data}` : ""}}\n\n`;
}
