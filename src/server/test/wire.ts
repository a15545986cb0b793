/**
 * Calls any method in the table through this package's gRPC client, against this server or a real
 * etcd if one is installed.
 */
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import type { ConnectionOptions } from "node:tls";
import { Client as GrpcJsClient, credentials, Metadata, type ClientDuplexStream } from "@grpc/grpc-js";
import { Engine, type EngineOptions } from "../../index.ts";
import { decodeProto, encodeProto } from "../../wire/codec/message-codec.ts";
import { messageToJson } from "../../wire/codec/json-codec.ts";
import type { ProtoMessage, MessageInit, MessageName } from "../../wire/schema/messages.ts";
import type { MethodRow, ServiceName } from "../../wire/schema/services.ts";
import { SERVICES } from "../../wire/schema/tables.generated.ts";
import { RpcClient, RpcError, type RpcCallOptions, type ClientCall, type Method } from "../../rpc/index.ts";
import { serve, type ServeOptions, type Server } from "../serve.ts";

type Row<S extends ServiceName, M extends keyof (typeof SERVICES)[S]> = (typeof SERVICES)[S][M];
type RequestOf<R> = R extends readonly [unknown, infer Name extends MessageName, ...unknown[]] ? MessageInit<Name> : never;
type ResponseOf<R> = R extends readonly [unknown, unknown, infer Name extends MessageName, ...unknown[]]
  ? ProtoMessage<Name>
  : never;

/** Registers cleanup callbacks. Usually a test context. */
export interface CleanupScope {
  after(callback: () => unknown): void;
}

/** A client for one server. */
export class WireClient {
  readonly rpc: RpcClient;
  /** A second client for what ours cannot do. It connects on first use. */
  readonly #grpcJs: GrpcJsClient;

  constructor(context: CleanupScope, address: string, tls?: ConnectionOptions) {
    this.rpc = new RpcClient({ endpoints: [address], tls, maxMessageBytes: 64 << 20 });
    this.#grpcJs = new GrpcJsClient(address, credentials.createInsecure());
    context.after(() => {
      this.#grpcJs.close();
      return this.rpc.close();
    });
  }

  call<S extends ServiceName, M extends keyof (typeof SERVICES)[S] & string>(
    service: S,
    method: M,
    request: RequestOf<Row<S, M>>,
    options: RpcCallOptions = {},
  ): Promise<ResponseOf<Row<S, M>>> {
    const descriptor = methodOf(service, method) as Method<unknown, unknown, "unary">;
    return this.rpc.unary(descriptor, request, { timeoutMs: 20_000, ...options }) as Promise<ResponseOf<Row<S, M>>>;
  }

  stream<S extends ServiceName, M extends keyof (typeof SERVICES)[S] & string>(
    service: S,
    method: M,
    options: RpcCallOptions = {},
  ): ClientCall<RequestOf<Row<S, M>>, ResponseOf<Row<S, M>>> {
    return this.rpc.stream(methodOf(service, method) as Method<any, any, "bidi">, options);
  }

  /**
   * Resolves with a stream once its headers arrive. `request` is for methods that take a single
   * request. The call sends the "hasleader" header, which makes servers reject it while there is no
   * leader.
   */
  async openStream<S extends ServiceName, M extends keyof (typeof SERVICES)[S] & string>(
    service: S,
    method: M,
    request?: RequestOf<Row<S, M>>,
  ): Promise<ClientDuplexStream<RequestOf<Row<S, M>>, ResponseOf<Row<S, M>>>> {
    const { path, encodeRequest, decodeResponse } = methodOf(service, method);
    const metadata = new Metadata();
    metadata.set("hasleader", "true");
    const call = this.#grpcJs.makeBidiStreamRequest(
      path,
      (message) => Buffer.from(encodeRequest(message)),
      decodeResponse,
      metadata,
    );
    // After the headers, the caller decides when the call ends.
    call.on("error", () => {});
    if (request !== undefined) call.end(request);
    await once(call, "metadata");
    return call as ClientDuplexStream<any, any>;
  }

  serverStream<S extends ServiceName, M extends keyof (typeof SERVICES)[S] & string>(
    service: S,
    method: M,
    request: RequestOf<Row<S, M>>,
  ): AsyncIterable<ResponseOf<Row<S, M>>> {
    return this.rpc.serverStream(methodOf(service, method) as Method<any, any, "serverStream">, request);
  }

  /** Returns the response as JSON, or the error's code and message, for comparison between servers. */
  async outcome(service: ServiceName, method: string, request: object): Promise<unknown> {
    const [, , response] = rowOf(service, method);
    try {
      const message = (await this.call(service, method as never, request as never)) as object;
      return comparable(messageToJson(response as MessageName, message));
    } catch (error) {
      if (!RpcError.is(error)) throw error;
      return `${error.code} ${error.message}`;
    }
  }
}

/** Strips server-specific fields from the JSON. */
export function comparable(json: unknown): unknown {
  return JSON.parse(JSON.stringify(json), (key: string, value: unknown) =>
    key === "cluster_id" || key === "member_id" || key === "raft_term" ? undefined : value,
  );
}

function rowOf(service: ServiceName, method: string): MethodRow {
  return (SERVICES[service] as unknown as Readonly<Record<string, MethodRow>>)[method]!;
}

/** Converts a method in the table to the gRPC client's form. */
export function methodOf(service: ServiceName, name: string): Method<unknown, unknown> {
  const [kind, request, response] = rowOf(service, name);
  return {
    path: `/${service}/${name}`,
    kind,
    encodeRequest: (message) => encodeProto(request as MessageName, message as never),
    decodeRequest: (bytes) => decodeProto(request as MessageName, bytes),
    encodeResponse: (message) => encodeProto(response as MessageName, message as never),
    // Copy the bytes, because a decoded message holds views into the read buffer.
    decodeResponse: (bytes) => decodeProto(response as MessageName, Uint8Array.from(bytes)),
  };
}

/** Encodes text as UTF-8. */
export function bytes(text: string): Uint8Array {
  return new Uint8Array(Buffer.from(text));
}

/** Decodes UTF-8. */
export function text(encoded: Uint8Array): string {
  return Buffer.from(encoded).toString("utf8");
}

/** Opens a single-member in-memory engine with a server on a free port. Both close when the test ends. */
export async function startServed(
  context: CleanupScope,
  options: ServeOptions = {},
  engineOptions: Partial<EngineOptions> = {},
): Promise<{ readonly engine: Engine; readonly server: Server; readonly address: string; readonly client: WireClient }> {
  const engine = await Engine.open({ dataDir: "memory:", name: "n1", ...engineOptions });
  context.after(() => engine.close());
  const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1, ...options });
  context.after(() => server.close({ graceMs: 0 }));
  await engine.waitReady();
  const address = server.addresses[0]!;
  return { engine, server, address, client: new WireClient(context, address) };
}

/** Returns whether a program is installed. */
export function isInstalled(program: string): boolean {
  return spawnSync(program, ["--version"]).error === undefined;
}

/** A real etcd to compare this server with. */
export interface Etcd {
  readonly version: "3.4" | "3.7";
  readonly program: string;
}

/**
 * The installed versions: the system's, as packaged by Debian, and one built by
 * scripts/install-peers.sh (peers/etcd).
 */
export const ETCDS: readonly Etcd[] = [
  ...(isInstalled("etcd") ? [{ version: "3.4", program: "etcd" } as const] : []),
  ...(process.env["NEWEST_ETCD"] === undefined ? [] : [{ version: "3.7", program: process.env["NEWEST_ETCD"] } as const]),
];

/** Returns the reason to skip a test that needs etcd, or false. */
export function skipWithout(version?: Etcd["version"]): string | false {
  if (ETCDS.some((etcd) => version === undefined || etcd.version === version)) return false;
  return `etcd ${version === undefined ? "" : `${version} `}is not installed`;
}
