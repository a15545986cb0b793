/** A minimal gRPC client and server on node:http2, for comparison. */
import * as http2 from "node:http2";
import type { AddressInfo } from "node:net";
import { gunzipSync, gzipSync } from "node:zlib";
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

function frameMessage(message: Uint8Array, compress: boolean): Buffer {
  const bytes = compress ? gzipSync(encodeBytesValue(message)) : encodeBytesValue(message);
  const prefix = Buffer.alloc(5);
  prefix[0] = compress ? 1 : 0;
  prefix.writeUInt32BE(bytes.length, 1);
  return Buffer.concat([prefix, bytes]);
}

/** Calls `onMessage` with each message of a stream. */
function readMessages(stream: http2.Http2Stream, onMessage: (message: Uint8Array) => void): void {
  let buffered: Buffer = Buffer.alloc(0);
  stream.on("data", (chunk: Buffer) => {
    buffered = Buffer.concat([buffered, chunk]);
    while (buffered.length >= 5 && buffered.length >= 5 + buffered.readUInt32BE(1)) {
      const bytes = buffered.subarray(5, 5 + buffered.readUInt32BE(1));
      onMessage(decodeBytesValue(buffered[0] === 1 ? gunzipSync(bytes) : bytes));
      buffered = buffered.subarray(5 + bytes.length);
    }
  });
}

function firstValue(value: string | readonly string[] | undefined): string | undefined {
  return typeof value === "string" ? value : value?.[0];
}

/** Added to all response headers and trailers. */
const METADATA = { "x-text": "any", "x-bytes-bin": "qwD/" };

class Http2ServerCall {
  readonly #stream: http2.ServerHttp2Stream;
  #isCancelled = false;
  onCancel: (() => void) | undefined;

  constructor(stream: http2.ServerHttp2Stream) {
    this.#stream = stream;
    stream.on("error", () => {});
    stream.on("aborted", () => {
      this.#isCancelled = true;
      this.onCancel?.();
    });
  }

  sendHeaders(): void {
    this.#stream.respond({ ":status": 200, "content-type": "application/grpc", ...METADATA }, { waitForTrailers: true });
  }

  send(message: Uint8Array): void {
    this.#stream.write(frameMessage(message, false));
  }

  end(): void {
    if (this.#isCancelled) return;
    this.#stream.on("wantTrailers", () => this.#stream.sendTrailers({ "grpc-status": "0", ...METADATA }));
    this.#stream.end();
  }

  fail(code: number, message: string): void {
    if (this.#isCancelled) return;
    this.#stream.respond(
      {
        ":status": 200,
        "content-type": "application/grpc",
        "grpc-status": String(code),
        "grpc-message": encodeURIComponent(message),
      },
      { endStream: true },
    );
  }
}

/** The node:http2 client and server. */
export const nodeHttp2: Implementation = {
  name: "node:http2",
  startServer: async () => {
    let cancellations = 0;
    const sessions = new Set<http2.ServerHttp2Session>();
    const server = http2.createServer();
    server.on("session", (session: http2.ServerHttp2Session) => {
      sessions.add(session);
      session.on("close", () => sessions.delete(session));
    });
    server.on("stream", (stream: http2.ServerHttp2Stream, requestHeaders: http2.IncomingHttpHeaders) => {
      const call = new Http2ServerCall(stream);
      const method = (requestHeaders[":path"] ?? "").slice("/test.Interop/".length);
      const requests: Uint8Array[] = [];
      if (method === "Bidi") {
        call.onCancel = () => cancellations++;
        call.sendHeaders();
        readMessages(stream, (message) => call.send(message));
        stream.on("end", () => call.end());
        return;
      }
      readMessages(stream, (message) => requests.push(message));
      stream.on("end", () => {
        const request = requests[0] ?? new Uint8Array(0);
        const respond = (response: Uint8Array): void => {
          call.sendHeaders();
          call.send(response);
          call.end();
        };
        switch (method) {
          case "Unary":
            return respond(request);
          case "Sized":
            return respond(new Uint8Array(numberAt(request, 0)).fill(7));
          case "Fail":
            return call.fail(request[0]!, Buffer.from(request.subarray(1)).toString("utf8"));
          case "Sleep":
            call.onCancel = () => cancellations++;
            return;
          case "Slow":
            return void setTimeout(() => respond(request), 30);
          case "Cancellations":
            return respond(encodeNumbers(cancellations));
          case "ServerStream":
            call.sendHeaders();
            for (let i = 0; i < numberAt(request, 0); i++) call.send(new Uint8Array(numberAt(request, 1)).fill(i & 0xff));
            return call.end();
          case "ClientStream":
            return respond(encodeNumbers(requests.reduce((bytes, message) => bytes + message.length, 0)));
          default:
            return call.fail(12, INTEROP_METHODS[method] === undefined ? "unknown method" : "");
        }
      });
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    return {
      port: (server.address() as AddressInfo).port,
      drain: async () => {
        await Promise.all([...sessions].map((session) => new Promise<void>((resolve) => session.close(resolve))));
      },
      close: async () => {
        for (const session of sessions) session.destroy();
        server.close();
      },
    };
  },
  startClient: (port, { compress }) => {
    const session = http2.connect(`http://127.0.0.1:${port}`);
    session.on("error", () => {});
    const open = (method: string, options: InteropOptions | undefined): InteropDuplex => {
      const headers: http2.OutgoingHttpHeaders = {
        ":method": "POST",
        ":path": `/test.Interop/${method}`,
        "content-type": "application/grpc",
        te: "trailers",
        "grpc-accept-encoding": "gzip",
      };
      if (compress) headers["grpc-encoding"] = "gzip";
      if (options?.timeoutMs !== undefined) headers["grpc-timeout"] = `${options.timeoutMs}m`;
      const stream = session.request({ ...headers, ...options?.metadata });
      const mailbox = new Mailbox();
      let status: InteropError | undefined | null = null;
      const onTrailers = (fields: http2.IncomingHttpHeaders): void => {
        const code = Number(fields["grpc-status"] ?? 2);
        status = code === 0 ? undefined : new InteropError(code, decodeURIComponent(firstValue(fields["grpc-message"]) ?? ""));
      };
      stream.on("response", (fields) => {
        if (fields["grpc-status"] !== undefined) onTrailers(fields);
      });
      stream.on("trailers", onTrailers);
      stream.on("error", () => {});
      stream.on("close", () =>
        mailbox.put(status === null ? new InteropError(stream.rstCode === 8 ? 1 : 13, `reset with ${stream.rstCode}`) : status),
      );
      readMessages(stream, (message) => mailbox.put(message));
      const cancel = (): void => stream.close(http2.constants.NGHTTP2_CANCEL);
      options?.signal?.addEventListener("abort", cancel);
      return {
        send: (message) => void stream.write(frameMessage(message, compress)),
        end: () => void stream.end(),
        next: () => mailbox.next(),
        cancel,
      };
    };
    return {
      unary: async (method, request, options) => {
        const call = open(method, options);
        call.send(request);
        call.end();
        const response = await call.next();
        await call.next();
        return response!;
      },
      serverStream: (method, request, options) => {
        const call = open(method, options);
        call.send(request);
        call.end();
        return call;
      },
      clientStream: async (method, requests, options) => {
        const call = open(method, options);
        for (const request of requests) call.send(request);
        call.end();
        const response = await call.next();
        await call.next();
        return response!;
      },
      bidi: open,
      close: async () => session.destroy(),
    };
  },
};
