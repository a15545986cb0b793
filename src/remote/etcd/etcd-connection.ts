/** A member connection that translates node calls into etcd's protocol, and the responses back. */
import { permissionsForCall, type UnaryNodeCall, type Call } from "../../protocol/call-table.ts";
import type { MemberLimits } from "../../wire/remote-protocol.ts";
import { withDeniedKeys } from "../../client/calls/auth-errors.ts";
import { COMMAND_BYTES_MAX, TXN_OPS_CEILING } from "../../core/limits.ts";
import { EngineError, messageOf, toWire } from "../../errors.ts";
import type { Timer } from "../../host/time/clock.ts";
import type { CallId, FromNode, NodeStatus, ToNode } from "../../protocol/messages.ts";
import { REMOTE_RESPONSE_BYTES_MAX } from "../limits.ts";
import { ConnectionEmitter, noEndpointError, type DialOptions, type MemberConnection } from "../routing/member-connection.ts";
import { readEtcdAuth } from "./etcd-auth.ts";
import { EtcdCalls, type EtcdConnection } from "./etcd-calls.ts";
import { translateEtcdError, isEtcdBusy, isEtcdUnreachable, type FailedEtcdCall } from "./etcd-errors.ts";
import { readEtcdKeys, readEtcdLease, readEtcdLeases, readEtcdRange, readEtcdTxn } from "./etcd-reads.ts";
import { unsupportedByEtcd, unversionedUnsupported } from "./etcd-requests.ts";
import { changeEtcdMember, readEtcdStatus, type EtcdMembers, type EtcdStatus } from "./etcd-status.ts";
import { EtcdWatch } from "./etcd-watch.ts";
import { readSingleCommand, writeToEtcd } from "./etcd-writes.ts";
import { OP_LEASE_GRANT } from "../../core/kv/commands/command-header.ts";

/** Three times the default heartbeat interval of etcd, which does not report its own minimum. */
const ETCD_KEEP_ALIVE_TTL_MS_MIN = 300;
/** After a graceful GOAWAY, writes in flight have this long to complete. New calls wait meanwhile. */
const ETCD_DRAIN_MS_MAX = 2_000;
/** etcd does not advertise its limits, and itself rejects whatever exceeds them. */
const LIMITS: MemberLimits = {
  maxMessageBytes: 2 * COMMAND_BYTES_MAX,
  maxRequestBytes: COMMAND_BYTES_MAX,
  maxTxnOps: TXN_OPS_CEILING,
  maxResponseBytes: REMOTE_RESPONSE_BYTES_MAX,
  minKeepAliveTtlMs: ETCD_KEEP_ALIVE_TTL_MS_MIN,
};

/** Resolves once the member has reported its status. Rejects with an RpcError or UNAUTHENTICATED. */
export async function openEtcdConnection(
  { members, ...parts }: Omit<EtcdConnection, "revision"> & { readonly members: EtcdMembers },
  { seenRevision, timeoutMs }: DialOptions,
): Promise<MemberConnection> {
  const etcd = new EtcdCalls({ ...parts, revision: 0 }, timeoutMs);
  const initialStatus = await readEtcdStatus(etcd, members);
  if (etcd.connection.revision < seenRevision) {
    await etcd.catchUp();
    await etcd.revision();
  }
  return new EtcdMemberConnection(etcd.connection, members, initialStatus);
}

class EtcdMemberConnection extends ConnectionEmitter implements MemberConnection {
  readonly protocol = "etcd";
  readonly limits = LIMITS;
  readonly progressError: EngineError | undefined;
  status: NodeStatus;
  readonly #connection: EtcdConnection;
  readonly #members: EtcdMembers;
  readonly #calls = new Map<CallId, EtcdCalls>();
  readonly #watches = new Map<CallId, EtcdWatch>();
  /**
   * etcd does not order calls, but a write may depend on a watch or lease that its caller just
   * requested, so writes wait for those responses.
   */
  #writeBarrier: Promise<unknown> = Promise.resolve();
  readonly #barrierReleases = new Map<CallId, () => void>();
  /** In-flight calls that cannot be resent on the next connection. */
  readonly #inFlightChanges = new Set<CallId>();
  #drainTimer: Timer | undefined;
  #isPinging = false;

  constructor(connection: EtcdConnection, members: EtcdMembers, { status, version }: EtcdStatus) {
    super();
    this.#connection = connection;
    this.#members = members;
    this.status = status;
    this.progressError = checkProgressSupport(version);
    connection.channel.onLost = () => this.end(noEndpointError("connection lost"));
    connection.channel.onDraining = () => this.#drain();
  }

  get isDraining(): boolean {
    return this.#drainTimer !== undefined;
  }

  /** Proxies recycle connections routinely. For example, nginx does so after 1,000 requests and on each reload. */
  #drain(): void {
    if (!this.isEnded) this.#drainTimer ??= this.#connection.clock.setTimer(ETCD_DRAIN_MS_MAX, this.#retire);
    if (this.#inFlightChanges.size === 0) this.#retire();
  }

  readonly #retire = (): void => this.end(noEndpointError("the server or a proxy closed the connection (GOAWAY)"));

  get revision(): number {
    return this.#connection.revision;
  }

  get bytesReceived(): number {
    return this.#connection.channel.bytesReceived;
  }

  send(call: ToNode): void {
    if (this.isEnded || (this.isDraining && call.kind === "watch")) return;
    if (call.kind === "watch") this.#watch(call).catch(this.#onConnectionError);
    else if (call.kind === "watchCredit") this.#watches.get(call.watches[0]!)?.credit(call.bytes[0]!);
    else if (call.kind === "watchProgress") this.#watches.get(call.watch)?.requestProgress();
    else if (call.kind === "cancel") this.#remove(call.call);
    else if ("call" in call && "timeoutMs" in call) this.#call(call).catch(this.#onConnectionError);
  }

  ping(): void {
    if (this.#isPinging || this.isDraining) return;
    this.#isPinging = true;
    this.#readStatus(new EtcdCalls(this.#connection, Number.POSITIVE_INFINITY))
      .catch((error: unknown) => {
        // Each call reports rejected credentials to its own caller.
        if (!EngineError.is(error, "UNAUTHENTICATED")) this.#onConnectionError(error);
      })
      .finally(() => (this.#isPinging = false));
  }

  readonly #onConnectionError = (error: unknown): void =>
    this.end(noEndpointError(`connection lost: ${messageOf(error)}`, error));

  protected override release(): void {
    this.#drainTimer?.cancel();
    for (const id of [...this.#calls.keys(), ...this.#watches.keys()]) this.#remove(id);
    this.#connection.channel.close();
  }

  #remove(id: CallId): void {
    this.#calls.get(id)?.cancel();
    this.#calls.delete(id);
    this.#inFlightChanges.delete(id);
    this.#watches.get(id)?.close();
    this.#watches.delete(id);
    this.#releaseWritesFor(id);
  }

  #holdWritesFor(id: CallId): void {
    const responded = new Promise<void>((resolve) => void this.#barrierReleases.set(id, resolve));
    this.#writeBarrier = this.#writeBarrier.then(() => responded);
  }

  #releaseWritesFor(id: CallId): void {
    this.#barrierReleases.get(id)?.();
    this.#barrierReleases.delete(id);
  }

  async #readStatus(etcd: EtcdCalls): Promise<void> {
    this.status = (await readEtcdStatus(etcd, this.#members)).status;
    this.emit({ kind: "status", status: this.status });
  }

  async #watch(request: Call<"watch">): Promise<void> {
    const { call } = request;
    const respond = (message: FromNode): void => {
      this.#releaseWritesFor(call);
      this.emit(message);
    };
    const watch = new EtcdWatch(request, this.#connection, this.progressError === undefined, respond);
    this.#watches.set(call, watch);
    if (request.fromRevision === undefined) this.#holdWritesFor(call);
    try {
      await watch.run();
    } catch (error) {
      if (!this.#watches.has(call)) return;
      const failure = await translateEtcdError(error, watch.etcd, { access: "read", timeoutMs: 0 });
      // After any other error, the watch resumes on the next connection.
      if (!["PERMISSION_DENIED", "UNAUTHENTICATED", "INVALID_ARGUMENT", "OVERLOADED"].includes(failure.code)) throw error;
      respond({ kind: "failed", call, error: toWire(withDeniedKeys(failure, () => permissionsForCall(request))) });
    }
    this.#remove(call);
  }

  async #call(call: UnaryNodeCall): Promise<void> {
    const etcd = new EtcdCalls(this.#connection, call.timeoutMs);
    this.#calls.set(call.call, etcd);
    const isChange = call.kind === "write" || call.kind === "moveLeader" || call.kind === "changeMember";
    if (isChange) this.#inFlightChanges.add(call.call);
    let response: FromNode | undefined;
    while (response === undefined) {
      try {
        response = await this.#translate(etcd, call);
      } catch (error) {
        if (isEtcdUnreachable(error) || this.isEnded) throw error;
        const details = describeCall(call);
        const isSafeToRetry = details.access === "read" || (call.kind === "write" && call.isUrgent === true);
        if (isEtcdBusy(error)) this.ping();
        if (isEtcdBusy(error) && isSafeToRetry) await etcd.pause();
        else {
          const failure = withDeniedKeys(await translateEtcdError(error, etcd, details), () => permissionsForCall(call));
          response = { kind: "failed", call: call.call, error: toWire(failure) };
        }
      }
    }
    this.#remove(call.call);
    // While the connection is draining, drop a read's response: a read that GOAWAY rejected was retried on a new HTTP/2
    // connection, perhaps to a lagging member. The router resends it on the next member connection.
    if (isChange || !this.isDraining) this.emit(response);
    if (this.isDraining) this.#drain();
  }

  async #translate(etcd: EtcdCalls, call: UnaryNodeCall): Promise<FromNode> {
    switch (call.kind) {
      case "write":
        return this.#write(etcd, call);
      case "read":
        return readEtcdKeys(etcd, call);
      case "range":
        return readEtcdRange(etcd, call);
      case "readTxn":
        return readEtcdTxn(etcd, call);
      case "lease":
        return readEtcdLease(etcd, call);
      case "leases":
        return readEtcdLeases(etcd, call);
      case "authInfo":
        return readEtcdAuth(etcd, call);
      case "listing":
        throw unsupportedByEtcd("inspect", "only inspect.listChildren() and inspect.listLocks() work against it");
      case "lookup":
        throw unversionedUnsupported();
      case "publish":
      case "subscribe":
        throw unsupportedByEtcd("channels", "they require a d-engine server");
      case "revisions":
      case "revisionAt":
        throw unsupportedByEtcd("timestamps", "specify a revision instead of a time");
      case "members":
        await etcd.catchUp();
        await this.#readStatus(etcd);
        return { kind: "members", call: call.call, members: this.status.members };
      case "moveLeader":
        if (call.to === undefined) throw unsupportedByEtcd("cluster.moveLeader without a member", "specify the next leader");
        await etcd.request("Maintenance", "MoveLeader", { targetID: call.to });
        this.ping();
        return { kind: "leaderMoved", call: call.call };
      case "changeMember":
        await changeEtcdMember(etcd, call.change);
        await this.#readStatus(etcd).catch(() => {}); // The change succeeded, even if it removed this member.
        return { kind: "memberChanged", call: call.call };
      default:
        throw unsupportedByEtcd(
          `maintenance.${call.kind === "inspect" ? "status" : call.kind}`,
          "use etcdctl, whose results differ in form and meaning",
        );
    }
  }

  async #write(etcd: EtcdCalls, { call, record, isUrgent }: Call<"write">): Promise<FromNode> {
    const command = readSingleCommand(record);
    if (command.op === OP_LEASE_GRANT) this.#holdWritesFor(call);
    else if (isUrgent !== true) await this.#writeBarrier;
    return { kind: "written", call, results: await writeToEtcd(etcd, command) };
  }
}

function describeCall(call: UnaryNodeCall): FailedEtcdCall {
  const { kind, timeoutMs } = call;
  if (kind === "write") return { access: "write", timeoutMs, lease: readSingleCommand(call.record).lease };
  return { access: kind === "moveLeader" || kind === "changeMember" ? "admin" : "read", timeoutMs };
}

/**
 * Before 3.4.31 and 3.5.13, etcd could send a progress notification ahead of events that it had not
 * yet sent.
 */
function checkProgressSupport(version: string | undefined): EngineError | undefined {
  const [major = 3, minor = 6, patch = 0] = version?.split(".").map((part) => Number.parseInt(part, 10)) ?? [];
  if (major > 3 || minor > 5 || (minor === 5 && patch >= 13) || (minor === 4 && patch >= 31)) return undefined;
  const advice = `progress notifications are unreliable in version ${version}; upgrade to 3.4.31 or 3.5.13`;
  return unsupportedByEtcd("watch.requestProgress", advice);
}
