/**
 * Entry point of the backup thread, which compresses, encrypts and uploads, and runs discovery's ledger agent. It has its own
 * port to the node, and needs the application's thread only for logging, new credentials and a store that it cannot open itself.
 * When the process exits, it finishes the member's work (member/member-stop.ts).
 */
import { parentPort, workerData, type MessagePort } from "node:worker_threads";
import type { Bucket } from "../backup/buckets/bucket.ts";
import { openBucket } from "../backup/buckets/open-bucket.ts";
import type { ThreadAddress } from "../backup/buckets/thread-address.ts";
import type { S3Credentials } from "../backup/options.ts";
import {
  CLOSE_ADVICE,
  describeUnflushedExit,
  type StoreRole,
  type ThreadStore,
} from "../backup/upload/backup-thread-messages.ts";
import type { BackupWorkerStart, ExitNotice, FromBackupWorker, ToBackupWorker } from "../backup/upload/backup-thread-messages.ts";
import { createUploader } from "../backup/upload/create-uploader.ts";
import { forwardBucket, openForwardedBucket } from "../backup/upload/forwarded-bucket.ts";
import type { Uploader } from "../backup/upload/uploader.ts";
import { Calls } from "../client/calls/calls.ts";
import { PENDING_CALLS_DEFAULT } from "../client/limits.ts";
import type { LogRecord } from "../client/settings.ts";
import { REQUEST_BYTES_MAX } from "../core/limits.ts";
import type { NodeAccess } from "../member/node-access.ts";
import { EngineError, fromWire } from "../errors.ts";
import { createBufferCollector } from "../host/memory/buffer-collector.ts";
import { closeParentPort } from "../host/node-runtime.ts";
import { raceTimer, type Clock } from "../host/time/clock.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { openAttachedPort } from "../node/threads/attached-port.ts";
import type { NodeStatus } from "../protocol/messages.ts";
import { checkThreadVersion } from "../thread-files.ts";
import { watchBlockedLeader } from "./blocked-leader.ts";

/** If the application's thread takes longer than this to supply credentials, it may be blocked, and the last ones are used. */
const CREDENTIALS_WAIT_MS = 250;
/**
 * @message the backup thread cannot load the PostgreSQL driver
 * @message transferring the leadership, because the application's event loop is blocked
 * The store is reached through your thread, so blocking code delays backups and failover. Give the store as a URL, and
 * install the driver beside your bundle.
 */
const DRIVER_WARNING =
  "the backup thread cannot load the PostgreSQL driver, so the store depends on the application's event loop; " +
  "install the driver beside the bundle";

type Discovery = typeof import("../discovery/running/backup-thread.ts");

class BackupWorker {
  readonly #parent: MessagePort;
  readonly #clock = createNodeClock();
  #uploader: Uploader | undefined;
  #ledgerBucket: Bucket | undefined;
  #discovery!: Discovery;
  #agentHost: InstanceType<Discovery["AgentHost"]> | undefined;
  /** Whether a store is usable only through the application's thread. */
  #isForwarding = false;
  #onPong: (() => void) | undefined;
  /** One response settles all requests, so a callback that never returns does not hold up later ones. */
  #credentials: PromiseWithResolvers<S3Credentials> | undefined;
  #lastCredentials: S3Credentials | undefined;

  constructor(parent: MessagePort) {
    this.#parent = parent;
  }

  async start({ nodePort, target, ledger }: BackupWorkerStart): Promise<void> {
    this.#discovery = await import("../discovery/running/backup-thread.ts");
    const bucket = target && (await this.#openStore("backup", target.store));
    this.#ledgerBucket = ledger === undefined ? bucket : await this.#openStore("ledger", ledger);
    const log = (record: LogRecord): void => this.#post({ kind: "log", record });
    const node = await attachToNode(nodePort, this.#clock, log, () => closeParentPort(this.#parent));
    this.#uploader = target && createUploader({ ...target, bucket: bucket! }, { ...node.context, log });
    if (this.#isForwarding) void watchBlockedLeader(node, () => this.#ping());
    this.#parent.on("message", (message: ToBackupWorker) => this.#onMessage(node, message));
  }

  #post(message: FromBackupWorker): void {
    this.#parent.postMessage(message, message.kind === "lent" ? [message.bucket.port] : []);
  }

  #ping(): Promise<void> {
    this.#post({ kind: "ping" });
    return new Promise((resolve) => (this.#onPong = resolve));
  }

  async #openStore(role: StoreRole, { address, forwarded }: ThreadStore): Promise<Bucket> {
    if (address !== undefined && address.kind !== "postgres")
      return openBucket(address, () => this.#loadCredentials(), this.#clock);
    const database = address && (await openDatabase(address, role === "backup" ? "backup.url" : "discovery"));
    if (database !== undefined) {
      this.#post({ kind: "lent", role, bucket: forwardBucket(database) });
      return database;
    }
    if (address !== undefined) this.#post({ kind: "log", record: { level: "warn", message: DRIVER_WARNING, fields: {} } });
    this.#isForwarding = true;
    return openForwardedBucket(forwarded);
  }

  async #loadCredentials(): Promise<S3Credentials> {
    const isOverdue = this.#credentials !== undefined;
    this.#post({ kind: "getCredentials" });
    const loading = (this.#credentials ??= Promise.withResolvers()).promise;
    if (this.#lastCredentials === undefined) return await loading;
    return (await raceTimer(this.#clock, isOverdue ? 0 : CREDENTIALS_WAIT_MS, loading)) ?? this.#lastCredentials;
  }

  #onMessage(node: NodeAccess, message: ToBackupWorker): void {
    switch (message.kind) {
      case "agent":
        this.#agentHost = new this.#discovery.AgentHost(node, this.#ledgerBucket!, message.port);
        return;
      case "pong":
        return this.#onPong?.();
      case "flush":
        return void this.#uploader!.flush(message.options).then((isComplete) => this.#post({ kind: "flushed", isComplete }));
      case "exit":
        return void this.#finishAtExit(node, message).then((warning) => message.port.postMessage(warning, []));
      case "credentials":
        this.#credentials?.resolve(message.credentials);
        this.#credentials = undefined;
        this.#lastCredentials = message.credentials;
        return;
      case "noCredentials":
        this.#credentials?.reject(fromWire(message.error));
        this.#credentials = undefined;
        return;
    }
  }

  async #finishAtExit(node: NodeAccess, { plan, deadline }: ExitNotice): Promise<string | undefined> {
    const timeoutMs = Math.max(0, deadline - this.#clock.now());
    const uploader = this.#isForwarding
      ? `its store is usable only on the application's thread; pass a URL with an installed driver, or ${CLOSE_ADVICE}`
      : (this.#uploader ?? "it has no backup");
    if (plan !== undefined)
      return await this.#discovery.departAtExit(plan, { node, uploader, agentHost: this.#agentHost }, timeoutMs);
    const { role } = node.status.node;
    if (this.#uploader === undefined) return undefined;
    if (typeof uploader === "string") return role === "leader" ? describeUnflushedExit(uploader) : undefined;
    const isComplete = await raceTimer(this.#clock, timeoutMs, uploader.flush());
    return isComplete === undefined ? describeUnflushedExit("the upload did not finish in time") : undefined;
  }
}

if (parentPort !== null) {
  const start = workerData as BackupWorkerStart;
  checkThreadVersion(start.version);
  void new BackupWorker(parentPort).start(start);
}

/** Returns undefined if this thread lacks the application's driver. The other driver would not verify the same things. */
async function openDatabase(
  address: ThreadAddress & { readonly kind: "postgres" },
  argument: string,
): Promise<Bucket | undefined> {
  // oxlint-disable-next-line node/no-process-env -- the drivers complete the URL from this thread's variables
  Object.assign(process.env, address.variables);
  const { loadPgDefaults, preparePostgresBucket } = await import("../backup/buckets/postgres-bucket.ts");
  if (address.hasPg !== ((await loadPgDefaults()) !== undefined)) return undefined;
  const open = await preparePostgresBucket(address.url, argument).catch(() => undefined);
  return open?.();
}

function attachToNode(
  nodePort: MessagePort,
  clock: Clock,
  log: (record: LogRecord) => void,
  onClosed: () => void,
): Promise<NodeAccess> {
  const port = openAttachedPort(nodePort);
  const collectGarbage = createBufferCollector();
  let calls: Calls | undefined;
  let status: NodeAccess["status"] & { node: NodeStatus };
  port.onExit(() => {});
  return new Promise((resolve) => {
    port.onMessages((messages) => {
      collectGarbage?.();
      for (const message of messages) {
        if (message.kind === "openFailed") throw fromWire(message.error);
        if (message.kind === "opened") {
          const limits = { maxPendingCalls: PENDING_CALLS_DEFAULT, maxRequestBytes: REQUEST_BYTES_MAX };
          calls = new Calls({ clock, ...limits, firstCall: message.firstCall! + 1, post: port.post });
          status = {
            node: message.status,
            onUpdate: undefined,
            log: (level, text, fields) => log({ level, message: text, fields }),
          };
          resolve({ context: { calls, clock }, status });
        } else if (message.kind === "status") {
          status.node = message.status;
          status.onUpdate?.();
        } else if (message.kind === "closed") {
          onClosed();
          calls?.close(() => new EngineError("CLOSED", "engine is closed", {}));
        } else calls?.receive(message);
      }
    });
  });
}
