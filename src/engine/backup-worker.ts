/**
 * Entry point of the backup thread, which compresses, encrypts and uploads. It has its own port to the node,
 * and needs the application's thread only for logging, new credentials and a forwarded bucket. When the process exits, it
 * does without those, and finishes the member's work (member-exit.ts).
 */
import { parentPort, workerData, type MessagePort } from "node:worker_threads";
import type { Bucket } from "../backup/buckets/bucket.ts";
import { openBucket } from "../backup/buckets/open-bucket.ts";
import type { ThreadAddress } from "../backup/buckets/thread-address.ts";
import type { S3Credentials } from "../backup/options.ts";
import { describeUnflushedExit } from "../backup/upload/backup-thread-messages.ts";
import type { BackupWorkerStart, ExitNotice, FromBackupWorker, ToBackupWorker } from "../backup/upload/backup-thread-messages.ts";
import { createUploader } from "../backup/upload/create-uploader.ts";
import { forwardBucket, openForwardedBucket, type RedirectableBucket } from "../backup/upload/forwarded-bucket.ts";
import type { Uploader } from "../backup/upload/uploader.ts";
import { Calls } from "../client/calls/calls.ts";
import { PENDING_CALLS_DEFAULT } from "../client/limits.ts";
import type { LogRecord } from "../client/settings.ts";
import { REQUEST_BYTES_MAX } from "../core/limits.ts";
import { ExitDeparture, type DeparturePlan, type ExitStores } from "../discovery/running/exit-departure.ts";
import type { NodeAccess } from "../discovery/running/node-access.ts";
import { EngineError, fromWire, messageOf } from "../errors.ts";
import { createBufferCollector } from "../host/memory/buffer-collector.ts";
import { closeParentPort } from "../host/node-runtime.ts";
import { raceTimer, type Clock } from "../host/time/clock.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { openAttachedPort } from "../node/threads/attached-port.ts";
import type { NodeStatus } from "../protocol/messages.ts";
import { checkThreadVersion } from "../thread-files.ts";

if (parentPort !== null) run(parentPort, workerData as BackupWorkerStart);

function run(parent: MessagePort, { version, nodePort, target }: BackupWorkerStart): void {
  checkThreadVersion(version);
  const post = (message: FromBackupWorker): void => parent.postMessage(message, []);
  const clock = createNodeClock();
  // One response settles all requests, so a callback that never returns does not hold up later ones.
  let credentials: Promise<S3Credentials> | undefined;
  let pending: { resolve(value: S3Credentials): void; reject(error: EngineError): void } | undefined;
  let lastCredentials: S3Credentials | undefined;
  let isExiting = false;
  const loadCredentials = (): Promise<S3Credentials> => {
    if (isExiting && lastCredentials !== undefined) return Promise.resolve(lastCredentials);
    post({ kind: "getCredentials" });
    return (credentials ??= new Promise((resolve, reject) => (pending = { resolve, reject })));
  };

  const address = target?.address;
  const bucket: Bucket | RedirectableBucket | undefined =
    address?.kind === "forwarded" ? openForwardedBucket(address) : address && openBucket(address, loadCredentials, clock);
  let uploader: Uploader | undefined;
  const opened = attachToNode(nodePort, clock, () => closeParentPort(parent)).then((node) => {
    const log = (record: LogRecord): void => post({ kind: "log", record });
    uploader = target && createUploader({ ...target, bucket: bucket! }, { ...node.context, log });
    return node;
  });

  async function openDirectly(store: ThreadAddress): Promise<Bucket> {
    if (store.kind !== "postgres") return openBucket(store, loadCredentials, clock);
    // oxlint-disable-next-line node/no-process-env -- the drivers complete the URL from this thread's variables
    Object.assign(process.env, store.variables);
    const { preparePostgresBucket } = await import("../backup/buckets/postgres-bucket.ts");
    return (await preparePostgresBucket(store.url, "backup.url"))();
  }

  async function openStores(stores: ExitNotice["stores"]): Promise<ExitStores | string> {
    if (typeof stores === "string") return stores;
    const forwarded = "redirect" in bucket! ? bucket : undefined;
    const direct = forwarded === undefined ? bucket! : await openDirectly(stores.backup);
    const ledgerBucket = stores.ledger === undefined ? direct : await openDirectly(stores.ledger);
    return { ledgerBucket, uploader: uploader!, redirectUploads: () => forwarded?.redirect(forwardBucket(direct)) };
  }

  async function finishAtExit({ stores: addresses, plan, port }: ExitNotice): Promise<string | undefined> {
    isExiting = true;
    if (lastCredentials !== undefined) pending?.resolve(lastCredentials);
    const started = new Promise<number>((resolve) => port.once("message", resolve));
    const node = await opened;
    const stores = await openStores(addresses).catch(messageOf);
    const departure = plan === undefined ? undefined : new ExitDeparture(node, plan as DeparturePlan, stores);
    if (departure === undefined && typeof stores !== "string") stores.redirectUploads();
    const timeoutMs = Math.max(0, (await started) - clock.now());
    if (departure !== undefined) return await departure.leave(timeoutMs);
    const { role } = node.status.node;
    if (typeof stores === "string") return role === "leader" ? describeUnflushedExit(stores) : undefined;
    const isComplete = await raceTimer(clock, timeoutMs, stores.uploader.flush());
    return isComplete === undefined ? describeUnflushedExit("the upload did not finish in time") : undefined;
  }

  parent.on("message", (message: ToBackupWorker) => {
    if (message.kind === "exit") {
      void finishAtExit(message).then((warning) => message.port.postMessage(warning, []));
      return;
    }
    if (message.kind === "flush") {
      void opened.then(() => uploader!.flush(message.options)).then((isComplete) => post({ kind: "flushed", isComplete }));
      return;
    }
    if (message.kind === "credentials") lastCredentials = message.credentials;
    if (message.kind === "credentials") pending?.resolve(message.credentials);
    else pending?.reject(fromWire(message.error));
    credentials = undefined;
  });
}

function attachToNode(nodePort: MessagePort, clock: Clock, onClosed: () => void): Promise<NodeAccess> {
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
          // Only an exit uses the status, and the application's logger must not run then.
          status = { node: message.status, onUpdate: undefined, log: () => {} };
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
