/** Interop adapter for @grpc/grpc-js. */
import * as grpc from "@grpc/grpc-js";
import { decodeBytesValue, encodeBytesValue } from "../../../src/rpc/test/methods.ts";
import {
  InteropError,
  Mailbox,
  INTEROP_METHODS,
  numberAt,
  encodeNumbers,
  type Implementation,
  type InteropDuplex,
  type InteropOptions,
} from "./peer.ts";

const encode = (message: Uint8Array): Buffer => Buffer.from(encodeBytesValue(message));
const decode = (bytes: Buffer): Uint8Array => decodeBytesValue(bytes);

function serviceDefinition(): grpc.ServiceDefinition {
  return Object.fromEntries(
    Object.entries(INTEROP_METHODS).map(([name, kind]) => [
      name,
      {
        path: `/test.Interop/${name}`,
        requestStream: kind === "clientStream" || kind === "bidi",
        responseStream: kind === "serverStream" || kind === "bidi",
        requestSerialize: encode,
        requestDeserialize: decode,
        responseSerialize: encode,
        responseDeserialize: decode,
      },
    ]),
  );
}

type Unary = grpc.handleUnaryCall<Uint8Array, Uint8Array>;

function grpcJsHandlers(): grpc.UntypedServiceImplementation {
  let cancellations = 0;
  const unary: Unary = (call, callback) => {
    const metadata = new grpc.Metadata();
    metadata.set("x-text", "any");
    metadata.set("x-bytes-bin", Buffer.from([0xab, 0, 0xff]));
    call.sendMetadata(metadata);
    callback(null, call.request, metadata);
  };
  const sized: Unary = (call, callback) => callback(null, new Uint8Array(numberAt(call.request, 0)).fill(7));
  const fail: Unary = (call, callback) =>
    callback({ code: call.request[0]!, details: Buffer.from(call.request.subarray(1)).toString("utf8") });
  const sleep: Unary = (call) => void call.on("cancelled", () => cancellations++);
  const slow: Unary = (call, callback) => void setTimeout(() => callback(null, call.request), 30);
  const count: Unary = (_call, callback) => callback(null, encodeNumbers(cancellations));
  const serverStream: grpc.handleServerStreamingCall<Uint8Array, Uint8Array> = (call) => {
    const [messages, size] = [numberAt(call.request, 0), numberAt(call.request, 1)];
    let i = 0;
    const send = (): void => {
      while (i < messages) {
        if (!call.write(new Uint8Array(size).fill(i++ & 0xff))) {
          call.once("drain", send);
          return;
        }
      }
      call.end();
    };
    send();
  };
  const clientStream: grpc.handleClientStreamingCall<Uint8Array, Uint8Array> = (call, callback) => {
    let bytes = 0;
    call.on("data", (message: Uint8Array) => (bytes += message.length));
    call.on("end", () => callback(null, encodeNumbers(bytes)));
  };
  const bidi: grpc.handleBidiStreamingCall<Uint8Array, Uint8Array> = (call) => {
    call.on("cancelled", () => cancellations++);
    call.on("data", (message: Uint8Array) => call.write(message));
    call.on("end", () => call.end());
  };
  return {
    Unary: unary,
    Sized: sized,
    Fail: fail,
    Sleep: sleep,
    Slow: slow,
    Cancellations: count,
    ServerStream: serverStream,
    ClientStream: clientStream,
    Bidi: bidi,
  };
}

function toMetadata(options: InteropOptions | undefined): grpc.Metadata {
  const metadata = new grpc.Metadata();
  for (const [name, value] of Object.entries(options?.metadata ?? {})) metadata.set(name, value);
  return metadata;
}

function toCallOptions(options: InteropOptions | undefined): grpc.CallOptions {
  return options?.timeoutMs === undefined ? {} : { deadline: Date.now() + options.timeoutMs };
}

function toInteropError(error: grpc.ServiceError): InteropError {
  return new InteropError(error.code, error.details);
}

/** `write` is absent for server-streaming calls. */
interface Readable {
  on(event: "data", listener: (message: Uint8Array) => void): unknown;
  on(event: "end", listener: () => void): unknown;
  on(event: "error", listener: (error: grpc.ServiceError) => void): unknown;
  cancel(): void;
  write?: (message: Uint8Array) => unknown;
  end?: () => unknown;
}

function toDuplex(call: Readable): InteropDuplex {
  const mailbox = new Mailbox();
  call.on("data", (message: Uint8Array) => mailbox.put(message));
  call.on("end", () => mailbox.put(undefined));
  call.on("error", (error: grpc.ServiceError) => mailbox.put(toInteropError(error)));
  return {
    send: (message) => void call.write?.(message),
    end: () => void call.end?.(),
    cancel: () => call.cancel(),
    next: () => mailbox.next(),
  };
}

/** The @grpc/grpc-js client and server. */
export const grpcJs: Implementation = {
  name: "@grpc/grpc-js",
  startServer: async () => {
    const server = new grpc.Server({ "grpc.max_receive_message_length": -1, "grpc.default_compression_algorithm": 2 });
    server.addService(serviceDefinition(), grpcJsHandlers());
    const port = await new Promise<number>((resolve, reject) => {
      server.bindAsync("127.0.0.1:0", grpc.ServerCredentials.createInsecure(), (error, boundPort) =>
        error === null ? resolve(boundPort) : reject(error),
      );
    });
    return {
      port,
      drain: () => new Promise((resolve) => server.tryShutdown(() => resolve())),
      close: async () => server.forceShutdown(),
    };
  },
  startClient: (port, { compress }) => {
    const client = new grpc.Client(`127.0.0.1:${port}`, grpc.credentials.createInsecure(), {
      "grpc.max_receive_message_length": -1,
      ...(compress ? { "grpc.default_compression_algorithm": 2 } : {}),
    });
    const path = (method: string): string => `/test.Interop/${method}`;
    return {
      unary: (method, request, options) =>
        new Promise((resolve, reject) => {
          const call = client.makeUnaryRequest(
            path(method),
            encode,
            decode,
            request,
            toMetadata(options),
            toCallOptions(options),
            (error, value) => {
              if (error !== null) reject(toInteropError(error));
              else resolve(value!);
            },
          );
          options?.signal?.addEventListener("abort", () => call.cancel());
        }),
      serverStream: (method, request, options) =>
        toDuplex(
          client.makeServerStreamRequest(path(method), encode, decode, request, toMetadata(options), toCallOptions(options)),
        ),
      clientStream: (method, requests, options) =>
        new Promise((resolve, reject) => {
          const call = client.makeClientStreamRequest(
            path(method),
            encode,
            decode,
            toMetadata(options),
            toCallOptions(options),
            (error, value) => {
              if (error !== null) reject(toInteropError(error));
              else resolve(value!);
            },
          );
          for (const request of requests) call.write(request);
          call.end();
        }),
      bidi: (method, options) =>
        toDuplex(client.makeBidiStreamRequest(path(method), encode, decode, toMetadata(options), toCallOptions(options))),
      close: async () => client.close(),
    };
  },
};
