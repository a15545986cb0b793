/** Interop adapter for this package. */
import { RpcClient } from "../../../src/rpc/grpc/client.ts";
import type { ClientCall, RpcCallOptions } from "../../../src/rpc/grpc/client-call.ts";
import { RpcError } from "../../../src/rpc/grpc/status.ts";
import { ListeningServer } from "../../../src/rpc/test/listening-server.ts";
import { interopMethod } from "../../../src/rpc/test/methods.ts";
import { onlyResponse } from "../../../src/rpc/test/streams.ts";
import { InteropError, numberAt, encodeNumbers, type Implementation, type InteropDuplex, type InteropOptions } from "./peer.ts";

function toCallOptions(options: InteropOptions | undefined): RpcCallOptions {
  return {
    ...(options?.timeoutMs === undefined ? {} : { timeoutMs: options.timeoutMs }),
    ...(options?.signal === undefined ? {} : { signal: options.signal }),
  };
}

function toInteropError(error: unknown): unknown {
  return RpcError.is(error) ? new InteropError(error.code, error.message) : error;
}

function toDuplex(call: ClientCall<Uint8Array, Uint8Array>): InteropDuplex {
  const iterator = call[Symbol.asyncIterator]();
  return {
    send: (message) => call.send(message),
    end: () => call.end(),
    cancel: () => call.cancel(),
    next: async () => {
      try {
        const result = await iterator.next();
        return result.done === true ? undefined : result.value;
      } catch (error) {
        throw toInteropError(error);
      }
    },
  };
}

/** Our client and our server. */
export const ours: Implementation = {
  name: "ours",
  startServer: async () => {
    let cancellations = 0;
    const server = new ListeningServer();
    server.add(interopMethod("Unary", "unary"), (request) => request);
    server.add(interopMethod("Header", "unary"), (_request, call) => Buffer.from(call.header("x-text") ?? ""));
    server.add(interopMethod("Sized", "unary"), (request) => new Uint8Array(numberAt(request, 0)).fill(7));
    server.add(interopMethod("Fail", "unary"), (request) => {
      throw new RpcError(request[0]!, Buffer.from(request.subarray(1)).toString("utf8"));
    });
    server.add(interopMethod("Sleep", "unary"), (_request, call) => {
      return new Promise((_resolve, reject) =>
        call.onCancel((reason) => {
          cancellations++;
          reject(reason);
        }),
      );
    });
    server.add(interopMethod("Slow", "unary"), (request) => new Promise((resolve) => setTimeout(() => resolve(request), 30)));
    server.add(interopMethod("Cancellations", "unary"), () => encodeNumbers(cancellations));
    server.add(interopMethod("ServerStream", "serverStream"), async (request, call) => {
      const [count, size] = [numberAt(request, 0), numberAt(request, 1)];
      for (let i = 0; i < count; i++) if (!call.send(new Uint8Array(size).fill(i & 0xff))) await call.writable();
    });
    // On the wire, client streaming is indistinguishable from bidirectional streaming.
    server.add(interopMethod("ClientStream", "bidi"), async (call) => {
      let bytes = 0;
      for await (const message of call) bytes += message.length;
      call.send(encodeNumbers(bytes));
    });
    server.add(interopMethod("Bidi", "bidi"), async (call) => {
      call.onCancel(() => cancellations++);
      for await (const message of call) if (!call.send(message)) await call.writable();
    });
    return { port: await server.listen(), drain: () => server.close({ graceMs: 5000 }), close: () => server.close() };
  },
  startClient: (port) => {
    const client = new RpcClient({ endpoints: [`127.0.0.1:${port}`], maxMessageBytes: 16_777_216 });
    return {
      unary: async (method, request, options) => {
        try {
          return await client.unary(interopMethod(method, "unary"), request, toCallOptions(options));
        } catch (error) {
          throw toInteropError(error);
        }
      },
      serverStream: (method, request, options) =>
        toDuplex(client.serverStream(interopMethod(method, "serverStream"), request, toCallOptions(options))),
      clientStream: async (method, requests, options) => {
        const call = client.stream(interopMethod(method, "bidi"), toCallOptions(options));
        for (const request of requests) call.send(request);
        call.end();
        return onlyResponse(call).catch((error: unknown) => Promise.reject(toInteropError(error)));
      },
      bidi: (method, options) => toDuplex(client.stream(interopMethod(method, "bidi"), toCallOptions(options))),
      close: () => client.close(),
    };
  },
};
