/** etcd's RPC methods, and what the translation layer needs to call them. */
import { untypedMethod, type RowRequest, type RowResponse } from "../../wire/codec/client-methods.ts";
import type { SERVICES } from "../../wire/schema/tables.generated.ts";
import { messageOf } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { ClientCall } from "../../rpc/grpc/client-call.ts";
import type { Method } from "../../rpc/grpc/method.ts";
import type { GrpcChannel } from "../grpc/channel.ts";
import { revisionOfResponse, type WithResponseHeader } from "./etcd-results.ts";
import { ETCD_RETRY_MS } from "../limits.ts";

type Service = "KV" | "Watch" | "Lease" | "Cluster" | "Maintenance" | "Auth";
type Methods<S extends Service> = (typeof SERVICES)[`etcdserverpb.${S}`];

/** State shared by all calls on one connection. */
export interface EtcdConnection {
  readonly channel: GrpcChannel;
  readonly clock: Clock;
  /** The latest revision seen in a response. */
  revision: number;
}

/** The etcd requests made for one client call. They share its deadline and stop when it is canceled. */
export class EtcdCalls {
  readonly connection: EtcdConnection;
  readonly #deadline: number;
  #isCancelled = false;

  constructor(connection: EtcdConnection, timeoutMs: number) {
    this.connection = connection;
    this.#deadline = connection.clock.now() + timeoutMs;
  }

  /** At 0 or less, every request fails without being sent. */
  get remainingMs(): number {
    return this.#isCancelled ? 0 : this.#deadline - this.connection.clock.now();
  }

  /** Prevents further requests from being sent. */
  cancel(): void {
    this.#isCancelled = true;
  }

  /** Rejects with an RpcError, or with UNAUTHENTICATED. */
  async request<S extends Service, Name extends keyof Methods<S> & string>(
    service: S,
    name: Name,
    message: RowRequest<Methods<S>[Name]>,
    headers: readonly string[] = [],
  ): Promise<RowResponse<Methods<S>[Name]>> {
    const { connection } = this;
    const { channel } = connection;
    const method = untypedMethod(`etcdserverpb.${service}`, name) as Method<unknown, WithResponseHeader, "unary">;
    const response = await channel.withTokenRetry(() => channel.unary(method, message, { timeoutMs: this.remainingMs, headers }));
    connection.revision = Math.max(connection.revision, revisionOfResponse(response));
    return response as unknown as RowResponse<Methods<S>[Name]>;
  }

  open<S extends Service, Name extends keyof Methods<S> & string>(
    service: S,
    name: Name,
  ): ClientCall<RowRequest<Methods<S>[Name]>, RowResponse<Methods<S>[Name]>> {
    type Row = Methods<S>[Name];
    const method = untypedMethod(`etcdserverpb.${service}`, name) as Method<RowRequest<Row>, RowResponse<Row>, "bidi">;
    const { channel } = this.connection;
    return service === "Watch" ? channel.lastingStream(method) : channel.stream(method, { timeoutMs: this.remainingMs });
  }

  /** Returns the member's applied revision. An empty transaction needs neither permissions nor a leader. */
  async revision(): Promise<number> {
    return revisionOfResponse(await this.request("KV", "Txn", {}));
  }

  /** Resolves once the member has applied everything committed before the call. */
  async catchUp(): Promise<void> {
    // etcd checks permissions only after it has caught up.
    await this.request("KV", "Range", { key: Uint8Array.of(0), count_only: true }).catch(ignoreDenied);
  }

  pause(): Promise<void> {
    return new Promise((resolve) => void this.connection.clock.setTimer(ETCD_RETRY_MS, resolve));
  }
}

/** Rethrows the error unless it is a permission denial. */
export function ignoreDenied(error: unknown): undefined {
  if (!messageOf(error).endsWith("permission denied")) throw error;
}
