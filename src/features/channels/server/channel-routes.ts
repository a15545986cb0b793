/**
 * Channels for other languages: a POST publishes, and a GET subscribes with server-sent events. The caller's own client
 * authorizes both, and counts them against its limits.
 */
import type { Channel, ChannelEvent } from "../api.ts";
import { REQUIRES_USER } from "../../../core/kv/auth/authorizer.ts";
import { CHANNEL_MESSAGE_BYTES_MAX } from "../../../core/limits.ts";
import { decodeUtf8OrThrow } from "../../../client/decoded-kv.ts";
import { overLimitError } from "../../../errors.ts";
import { Cancellation } from "../../../host/cancellation.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../../host/limits.ts";
import { decodeText } from "../../../host/text.ts";
import type { ChannelSubscription } from "../client/channel-subscription.ts";
import type { Backend } from "../../../server/grpc/backend.ts";
import { HTTP_WATCH_PROGRESS_MS } from "../../../server/limits.ts";
import { readJsonRequest } from "../../queues/server/api-schema.ts";
import { object, operation, type Operation } from "../../queues/server/api-table.ts";
import type { AdmittedRequest } from "../../../server/http/guarded-call.ts";
import { JSON_TYPE, type HttpCall } from "../../../server/http/http-call.ts";
import { toErrorBody } from "../../../server/http/http-errors.ts";
import { pathPatternOf, readParameters } from "../../queues/server/queue-routes.ts";
import { ResponseBacklog, ResponseBacklogBudget } from "../../../server/http/response-backlog.ts";
import type { Route } from "../../../server/http/route.ts";

const PATH = "/v1/channels/{channel}/messages";
const DATA = { description: "Any JSON value.", "x-max-bytes": CHANNEL_MESSAGE_BYTES_MAX };
const PREFIX = { type: "string", enum: ["true", "false"], description: "Whether the name is a prefix." } as const;

export const CHANNEL_OPERATIONS: Readonly<Record<"Publish" | "Subscribe", Operation>> = {
  Publish: operation("Publish a message to the current subscribers.", `POST ${PATH}`, object({ data: DATA }), object({})),
  Subscribe: {
    ...operation(
      "Subscribe. The events are message, gap, invalid and error.",
      `GET ${PATH}`,
      object({}),
      { type: "string" },
      { prefix: PREFIX },
    ),
    responseType: "text/event-stream",
  },
};

/** Messages stay JSON text, because JSON.parse() would round the 64-bit integers of other languages. */
const JSON_TEXT = {
  encode: (text: unknown): Uint8Array => Buffer.from(text as string),
  decode: (bytes: Uint8Array): string => {
    const text = decodeUtf8OrThrow(bytes, "value");
    JSON.parse(text);
    // In valid JSON, a line break is only whitespace. In an event stream, it would start another field.
    return text.replaceAll(/[\r\n]/g, " ");
  },
};

export function createChannelRoutes(backend: Backend): Route[] {
  const path = pathPatternOf(CHANNEL_OPERATIONS.Publish);
  const unsent = new ResponseBacklogBudget(backend.maxWatchesBytes);
  const open = ({ call, caller }: AdmittedRequest, name: keyof typeof CHANNEL_OPERATIONS): Channel<string> => {
    const { channel, namespace } = readParameters(CHANNEL_OPERATIONS[name], call, path) as Record<string, string | undefined>;
    const client = backend.clientFor(caller);
    return (namespace === undefined ? client : client.namespace(namespace)).channel(channel!, { codec: JSON_TEXT });
  };
  return [
    {
      operation: "Publish",
      path,
      method: "POST",
      rule: { mode: "write", requiredPermissions: () => REQUIRES_USER },
      handle: async (request) => {
        const { data } = readJsonRequest(CHANNEL_OPERATIONS.Publish.body, decodeText(request.call.body) ?? "");
        await open(request, "Publish").publish(data as string);
        request.call.respond(200, JSON_TYPE, "{}\n");
      },
    },
    {
      operation: "Subscribe",
      path,
      method: "GET",
      rule: { mode: "continuous", requiredPermissions: () => REQUIRES_USER },
      handle: (request) => streamMessages(open(request, "Subscribe"), request, unsent),
    },
  ];
}

/** Sends the response headers once the subscription is in effect. If it fails later, the last event says why. */
async function streamMessages(
  channel: Channel<string>,
  { call, context }: AdmittedRequest,
  unsent: ResponseBacklogBudget,
): Promise<void> {
  // While an earlier response on this connection is being sent, the subscription would only accumulate messages.
  await call.drained();
  const subscription = channel.subscribe({ prefix: call.query.get("prefix") === "true" }) as ChannelSubscription<string>;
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

/** Charges the messages that the stream holds meanwhile. Rejects with OVERLOADED if it holds the most while they exceed the budget. */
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
