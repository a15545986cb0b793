/** The methods of etcd, and what its translations need to make a call. */
import { untypedMethod } from "../../api/codec/client-methods.ts";
import type { MessageInit, MessageName, ProtoMessage } from "../../api/schema/messages.ts";
import type { SERVICES } from "../../api/schema/tables.ts";
import { messageOf } from "../../errors.ts";
import type { Clock } from "../../host/clock.ts";
import type { ClientCall } from "../../rpc/grpc/client-call.ts";
import type { Method } from "../../rpc/grpc/method.ts";
import type { Channel } from "../grpc/channel.ts";
import { revisionOfResponse, type Headed } from "./etcd-results.ts";

type Service = "KV" | "Watch" | "Lease" | "Cluster" | "Maintenance" | "Auth";
type Methods<S extends Service> = (typeof SERVICES)[`etcdserverpb.${S}`];
type RequestOf<Row> = Row extends readonly [unknown, infer Name extends MessageName, unknown] ? MessageInit<Name> : never;
type ResponseOf<Row> = Row extends readonly [unknown, unknown, infer Name extends MessageName] ? ProtoMessage<Name> : never;

/** The pause before etcd is asked the same again. It looks for watches that are behind ten times a second. */
const PAUSE_MS = 50;

/** All calls over one link share this. */
export interface EtcdConnection {
  readonly channel: Channel;
  readonly clock: Clock;
  /** The newest revision that a response has told. */
  revision: number;
}

/** The requests for one call of the engine's client. They share its time, and end when it is cancelled. */
export class EtcdCalls {
  readonly connection: EtcdConnection;
  readonly #endsAt: number;
  #isCancelled = false;

  constructor(connection: EtcdConnection, timeoutMs: number) {
    this.connection = connection;
    this.#endsAt = connection.clock.now() + timeoutMs;
  }

  /** With 0 or less, each request fails before it leaves. */
  get leftMs(): number {
    return this.#isCancelled ? 0 : this.#endsAt - this.connection.clock.now();
  }

  /** No further request leaves. */
  cancel(): void {
    this.#isCancelled = true;
  }

  /** Rejects with an RpcError, or with UNAUTHENTICATED. */
  async ask<S extends Service, Name extends keyof Methods<S> & string>(
    service: S,
    name: Name,
    request: RequestOf<Methods<S>[Name]>,
    headers: readonly string[] = [],
  ): Promise<ResponseOf<Methods<S>[Name]>> {
    const { connection } = this;
    const { channel } = connection;
    const method = untypedMethod(`etcdserverpb.${service}`, name) as Method<unknown, Headed, "unary">;
    const response = await channel.authorized(() => channel.unary(method, request, { timeoutMs: this.leftMs, headers }));
    connection.revision = Math.max(connection.revision, revisionOfResponse(response));
    return response as unknown as ResponseOf<Methods<S>[Name]>;
  }

  open<S extends Service, Name extends keyof Methods<S> & string>(
    service: S,
    name: Name,
  ): ClientCall<RequestOf<Methods<S>[Name]>, ResponseOf<Methods<S>[Name]>> {
    const method = untypedMethod(`etcdserverpb.${service}`, name) as Method<
      RequestOf<Methods<S>[Name]>,
      ResponseOf<Methods<S>[Name]>,
      "bidi"
    >;
    return this.connection.channel.stream(method, { timeoutMs: this.leftMs });
  }

  /** Returns the revision that the member has applied. An empty transaction needs no rights and no leader. */
  async revision(): Promise<number> {
    return revisionOfResponse(await this.ask("KV", "Txn", {}));
  }

  /** Resolves when the member has applied all that was committed before. */
  async catchUp(): Promise<void> {
    // An etcd looks at the rights only after it has caught up.
    await this.ask("KV", "Range", { key: Uint8Array.of(0), count_only: true }).catch(unlessDenied);
  }

  pause(): Promise<void> {
    return new Promise((resolve) => void this.connection.clock.setTimer(PAUSE_MS, resolve));
  }
}

/** Throws the error again, unless it says that the user lacks a right. */
export function unlessDenied(error: unknown): undefined {
  if (!messageOf(error).endsWith("permission denied")) throw error;
}
