/** A test server that listens on a free port and closes when the test ends. */
import type { TestContext } from "node:test";
import { RpcClient, type RpcClientOptions } from "../grpc/client.ts";
import type { Method } from "../grpc/method.ts";
import { ListeningServer, type ListeningServerOptions } from "./listening-server.ts";
import { rawMethod } from "./methods.ts";

/** Echoes the request. */
export const Echo: Method<Uint8Array, Uint8Array, "unary"> = rawMethod("Echo", "unary");
/** Never responds. */
export const Hang: Method<Uint8Array, Uint8Array, "unary"> = rawMethod("Hang", "unary");
/** Streams messages of the request's length. The request's first four bytes give their count. */
export const Flood: Method<Uint8Array, Uint8Array, "serverStream"> = rawMethod("Flood", "serverStream");
/** Returns the total length of all messages, after the last one. */
export const Count: Method<Uint8Array, Uint8Array, "bidi"> = rawMethod("Count", "bidi");
/** Echoes each message. */
export const Chat: Method<Uint8Array, Uint8Array, "bidi"> = rawMethod("Chat", "bidi");
/** Never reads or responds. */
export const Ignore: Method<Uint8Array, Uint8Array, "bidi"> = rawMethod("Ignore", "bidi");

/** What the handlers have observed. */
export interface HandlerObservations {
  cancelled: number;
  failures: unknown[];
}

/** Starts a server with the methods above. */
export async function startServer(
  context: TestContext,
  options: ListeningServerOptions = {},
): Promise<{ server: ListeningServer; port: number; seen: HandlerObservations }> {
  const seen: HandlerObservations = { cancelled: 0, failures: [] };
  const onHandlerFailure = (error: unknown, path: string): void => {
    // An internal error only closes its connection, which a test of hostile input would accept.
    if (path === "") throw error;
    seen.failures.push(error);
  };
  const server = new ListeningServer({ onHandlerFailure, ...options });
  server.add(Echo, (request) => request);
  server.add(
    Hang,
    (_request, call) =>
      new Promise((_resolve, reject) => {
        call.onCancel((reason) => {
          seen.cancelled++;
          reject(reason);
        });
      }),
  );
  server.add(Flood, async (request, call) => {
    const count = Buffer.from(request).readUInt32BE(0);
    for (let i = 0; i < count; i++) if (!call.send(request)) await call.writable();
  });
  server.add(Count, async (call) => {
    let bytes = 0;
    for await (const message of call) bytes += message.length;
    const response = Buffer.alloc(4);
    response.writeUInt32BE(bytes);
    call.send(response);
  });
  server.add(Chat, async (call) => {
    for await (const message of call) if (!call.send(message)) await call.writable();
  });
  server.add(Ignore, () => {});
  const port = await server.listen();
  context.after(() => server.close());
  return { server, port, seen };
}

/** Creates a client for the port and closes it when the test ends. */
export function startClient(context: TestContext, port: number, options: Partial<RpcClientOptions> = {}): RpcClient {
  const client = new RpcClient({ endpoints: [`127.0.0.1:${port}`], ...options });
  context.after(() => client.close());
  return client;
}
