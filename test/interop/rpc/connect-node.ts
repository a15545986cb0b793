/** Interop adapter for @connectrpc/connect-node, using the gRPC protocol. */
import { createServer, type Http2Server, type ServerHttp2Session } from "node:http2";
import type { AddressInfo } from "node:net";
import { create, createFileRegistry, type DescService } from "@bufbuild/protobuf";
import {
  BytesValueSchema,
  file_google_protobuf_wrappers,
  FileDescriptorProtoSchema,
  type BytesValue,
} from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, createClient, encodeBinaryHeader, type HandlerContext, type ServiceImpl } from "@connectrpc/connect";
import { compressionGzip, connectNodeAdapter, createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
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

const BYTES_VALUE = ".google.protobuf.BytesValue";

function createService(): DescService {
  const file = create(FileDescriptorProtoSchema, {
    name: "interop.proto",
    package: "test",
    syntax: "proto3",
    dependency: ["google/protobuf/wrappers.proto"],
    service: [
      {
        name: "Interop",
        method: Object.entries(INTEROP_METHODS).map(([name, kind]) => ({
          name,
          inputType: BYTES_VALUE,
          outputType: BYTES_VALUE,
          clientStreaming: kind === "clientStream" || kind === "bidi",
          serverStreaming: kind === "serverStream" || kind === "bidi",
        })),
      },
    ],
  });
  const registry = createFileRegistry(file, (name) =>
    name === "google/protobuf/wrappers.proto" ? file_google_protobuf_wrappers : undefined,
  );
  return registry.getService("test.Interop")!;
}

const service = createService();

function toBytesValue(value: Uint8Array): BytesValue {
  return create(BytesValueSchema, { value });
}

function createHandlers(): Partial<ServiceImpl<DescService>> {
  let cancellations = 0;
  const table = {
    unary: (request: BytesValue, context: HandlerContext) => {
      for (const metadata of [context.responseHeader, context.responseTrailer]) {
        metadata.set("x-text", "any");
        metadata.set("x-bytes-bin", encodeBinaryHeader(Uint8Array.of(0xab, 0, 0xff)));
      }
      return toBytesValue(request.value);
    },
    sized: (request: BytesValue) => toBytesValue(new Uint8Array(numberAt(request.value, 0)).fill(7)),
    fail: (request: BytesValue) => {
      throw new ConnectError(Buffer.from(request.value.subarray(1)).toString("utf8"), request.value[0]! as Code);
    },
    sleep: (_request: BytesValue, context: HandlerContext) =>
      new Promise((_resolve, reject) => {
        context.signal.addEventListener("abort", () => {
          cancellations++;
          reject(new ConnectError("cancelled", Code.Canceled));
        });
      }),
    slow: (request: BytesValue) => new Promise((resolve) => setTimeout(() => resolve(toBytesValue(request.value)), 30)),
    cancellations: () => toBytesValue(encodeNumbers(cancellations)),
    serverStream: async function* (request: BytesValue) {
      const [count, size] = [numberAt(request.value, 0), numberAt(request.value, 1)];
      for (let i = 0; i < count; i++) yield toBytesValue(new Uint8Array(size).fill(i & 0xff));
    },
    clientStream: async (requests: AsyncIterable<BytesValue>) => {
      let bytes = 0;
      for await (const request of requests) bytes += request.value.length;
      return toBytesValue(encodeNumbers(bytes));
    },
    bidi: async function* (requests: AsyncIterable<BytesValue>, context: HandlerContext) {
      context.signal.addEventListener("abort", () => cancellations++);
      for await (const request of requests) yield toBytesValue(request.value);
    },
  };
  return table as unknown as Partial<ServiceImpl<DescService>>;
}

interface CallSettings {
  signal?: AbortSignal;
  timeoutMs?: number;
  headers?: Record<string, string>;
}

function toCallSettings(options: InteropOptions | undefined): CallSettings {
  return {
    headers: { ...options?.metadata },
    ...(options?.timeoutMs === undefined ? {} : { timeoutMs: options.timeoutMs }),
    ...(options?.signal === undefined ? {} : { signal: options.signal }),
  };
}

function toInteropError(error: unknown): InteropError {
  const connectError = ConnectError.from(error);
  return new InteropError(connectError.code, connectError.rawMessage);
}

function localName(method: string): string {
  return method[0]!.toLowerCase() + method.slice(1);
}

/** Connect's client and server. */
export const connectNode: Implementation = {
  name: "@connectrpc/connect-node",
  startServer: async () => {
    const server: Http2Server = createServer(
      connectNodeAdapter({
        routes: (router) => void router.service(service, createHandlers()),
        acceptCompression: [compressionGzip],
        compressMinBytes: 0,
      }),
    );
    const sessions = new Set<ServerHttp2Session>();
    server.on("session", (session: ServerHttp2Session) => {
      sessions.add(session);
      session.on("close", () => sessions.delete(session));
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const close = async (): Promise<void> => {
      for (const session of sessions) session.destroy();
      server.close();
    };
    return {
      port: (server.address() as AddressInfo).port,
      drain: async () => {
        await Promise.all([...sessions].map((session) => new Promise<void>((resolve) => session.close(resolve))));
      },
      close,
    };
  },
  startClient: (port, { compress }) => {
    const baseUrl = `http://127.0.0.1:${port}`;
    const sessions = new Http2SessionManager(baseUrl);
    const transport = createGrpcTransport({
      baseUrl,
      sessionManager: sessions,
      acceptCompression: [compressionGzip],
      compressMinBytes: 0,
      ...(compress ? { sendCompression: compressionGzip } : {}),
    });
    // The service is built at runtime, so its methods are untyped.
    const client = createClient(service, transport) as unknown as Record<
      string,
      (request: unknown, settings: CallSettings) => unknown
    >;
    const pipeToMailbox = (responses: AsyncIterable<BytesValue>, mailbox: Mailbox): void => {
      void (async () => {
        try {
          for await (const response of responses) mailbox.put(response.value);
          mailbox.put(undefined);
        } catch (error) {
          mailbox.put(toInteropError(error));
        }
      })();
    };
    return {
      unary: async (method, request, options) => {
        try {
          return ((await client[localName(method)]!(toBytesValue(request), toCallSettings(options))) as BytesValue).value;
        } catch (error) {
          throw toInteropError(error);
        }
      },
      serverStream: (method, request, options) => {
        const controller = new AbortController();
        const mailbox = new Mailbox();
        pipeToMailbox(
          client[localName(method)]!(toBytesValue(request), {
            ...toCallSettings(options),
            signal: controller.signal,
          }) as AsyncIterable<BytesValue>,
          mailbox,
        );
        return { send() {}, end() {}, cancel: () => controller.abort(), next: () => mailbox.next() };
      },
      clientStream: async (method, requests, options) => {
        const generate = async function* (): AsyncGenerator<BytesValue> {
          for (const request of requests) yield toBytesValue(request);
        };
        try {
          return ((await client[localName(method)]!(generate(), toCallSettings(options))) as BytesValue).value;
        } catch (error) {
          throw toInteropError(error);
        }
      },
      bidi: (method, options): InteropDuplex => {
        const controller = new AbortController();
        const outgoing = new Mailbox();
        const incoming = new Mailbox();
        const generate = async function* (): AsyncGenerator<BytesValue> {
          for (let next = await outgoing.next(); next !== undefined; next = await outgoing.next()) yield toBytesValue(next);
        };
        pipeToMailbox(
          client[localName(method)]!(generate(), {
            ...toCallSettings(options),
            signal: controller.signal,
          }) as AsyncIterable<BytesValue>,
          incoming,
        );
        return {
          send: (request) => outgoing.put(request),
          end: () => outgoing.put(undefined),
          cancel: () => controller.abort(),
          next: () => incoming.next(),
        };
      },
      close: async () => sessions.abort(),
    };
  },
};
