/**
 * A gRPC stack on plain sockets: HTTP/2 (RFC 9113), HPACK (RFC 7541), and a server and a client
 * for gRPC. It knows no schema: each method has its own encoders and decoders.
 *
 *     const encode = (text: string) => Buffer.from(text);
 *     const decode = (bytes: Uint8Array) => Buffer.from(bytes).toString();
 *     const requests = { encodeRequest: encode, decodeRequest: decode };
 *     const codecs = { ...requests, encodeResponse: encode, decodeResponse: decode };
 *     const Greet: Method<string, string, "unary"> = {
 *       path: "/demo.Demo/Greet", kind: "unary", ...codecs,
 *     };
 *     const Spell: Method<string, string, "serverStream"> = {
 *       path: "/demo.Demo/Spell", kind: "serverStream", ...codecs,
 *     };
 *
 *     const server = new RpcServer();
 *     server.add(Greet, (name) => {
 *       if (name === "") throw new RpcError(GrpcStatus.INVALID_ARGUMENT, "who are you?");
 *       return `Hello, ${name}!`;
 *     });
 *     server.add(Spell, async (name, call) => {
 *       for (const letter of name) if (!call.send(letter)) await call.writable();
 *     });
 *     const listener = createServer((socket) => server.accept(socket)).listen(50051, "127.0.0.1");
 *     await once(listener, "listening");
 *
 *     const client = new RpcClient({ endpoints: ["127.0.0.1:50051"] });
 *     await client.unary(Greet, "Ada", { timeoutMs: 1000 });
 *     for await (const letter of client.serverStream(Spell, "Ada")) console.log(letter);
 *     await client.close();
 *     listener.close();
 *     await server.close({ graceMs: 5000 });
 */
export type { Method, MethodKind } from "./grpc/method.ts";
export { RpcServer } from "./grpc/server.ts";
export type { CallContext, DuplexStream, ResponseStream } from "./grpc/handler.ts";
export { getCallPeer, type CallPeer } from "./grpc/peer.ts";
export type { HttpExchange } from "./grpc/http-exchange.ts";
export { DeferredResponse, type DeferredResponseListener } from "./grpc/deferred-response.ts";
export { LongMessage } from "./grpc/long-message.ts";
export { RpcClient } from "./grpc/client.ts";
export type { ClientCall, RpcCallOptions } from "./grpc/client-call.ts";
export { MessageQueue, type MessageListener } from "./grpc/message-queue.ts";
export { parseTimeout } from "./grpc/timeout.ts";
export { RpcError, GrpcStatus } from "./grpc/status.ts";
export { HTTP2_LIMITS, UNAUTHENTICATED_MESSAGES_MAX, TICKET_ITEM_BYTES, TICKET_REQUEST_BYTES } from "./limits.ts";
export type { AdmissionControl, RequestHeaders, Ticket, Verdict } from "./grpc/admission.ts";
