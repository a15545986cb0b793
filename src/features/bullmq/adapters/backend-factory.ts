/** d-engine/bullmq: a backend for BullMQ 6. docs/bullmq.md is the guide, and docs/design.md explains the design. */
import { Queue, type BackendFactory } from "bullmq";
import type { Client } from "../../../client/client.ts";
import { EngineError } from "../../../errors.ts";
import { BullmqBackend, type BackendOwner } from "./bullmq-backend.ts";
import { SharedClient } from "./shared-client.ts";

export type { RedisImportCounts, RedisImportOptions, RedisImportProgress, RedisImportResult } from "./import/api.ts";
export { importFromRedis } from "./import/redis-import.ts";

/** BullMQ adds only optional members to its backend interface within a major version. */
const KNOWN_VERSIONS = /^6\./;

/**
 * Returns a factory that makes BullMQ store its queues in d-engine. `client` is an engine, the result of connect(), a namespace,
 * or a promise of one, for which all calls wait. The address in BullMQ's `connection` is then ignored, and its `db` selects a
 * namespace. Closing the client waits for the running jobs.
 *
 * Throws INVALID_ARGUMENT, or UNSUPPORTED for etcd and for an unknown major version of BullMQ.
 *
 * If the promise rejects, every call rejects with its error, and a Worker that is not closed within a second fails the process.
 *
 * The API that creates a queue decides its retention, so a queue that `engine.queue()` has created applies its own to
 * BullMQ's jobs. A queue's rate limit and concurrency hold for the workers of both APIs together. A wrapper of the
 * factory must pass `this` on, or the signals of jobs cannot abort.
 *
 * A burst of up to a million calls waits its turn, and a read sees every earlier write. A write that an overloaded
 * engine rejects is sent again, so a later one can overtake it. Removing a flow of more than 128 jobs works in steps,
 * like `drain()`. A `FlowProducer.addBulk()` whose flows together exceed the limits of one is added in parts, with a
 * warning. Each flow is still added whole, but after an error some of them may have been added.
 *
 * A busy worker with a concurrency of 1 prefetches. If its process dies within 50 ms of finishing a job, the next job
 * can stall once without having run. After `worker.getNextJob()` or `job.extendLock()`, a job's lock outlasts the
 * process, so that another can complete the job. If a child's result was dropped for lack of space, the parent's
 * `getChildrenValues()` rejects.
 *
 * A job ID of more than 768 bytes, and a queue name of more than 256 characters, is stored as its start and a hash,
 * which the CLI and the dashboard show. BullMQ gets the full ID, except in the events and dependencies of a job that
 * is gone. With `connect()`, a scheduler with more than about 500 KiB of data needs a higher
 * `--limits-max-request-bytes`.
 *
 * @example
 * setDefaultBackendFactory(createBackendFactory(engine));
 */
export function createBackendFactory(client: Client | PromiseLike<Client>): BackendFactory {
  checkVersion();
  const shared = new SharedClient(client);
  // BullMQ calls a factory as a method of the object that needs the backend.
  return function (this: BackendOwner | undefined, name, options, role) {
    return new BullmqBackend(shared, name, options, this ?? {}, role?.withBlockingConnection === true);
  };
}

/** BullMQ exports its version only in the metadata that each Queue stores. */
function checkVersion(): void {
  const metadata = Reflect.get(Queue.prototype, "metaValues", { libName: "" }) as { readonly version?: unknown } | undefined;
  const version = typeof metadata?.version === "string" ? metadata.version.slice(1) : "an unknown version";
  if (KNOWN_VERSIONS.test(version)) return;
  const message = `d-engine/bullmq implements the backend interface of BullMQ 6, but found ${version}: install bullmq@6`;
  throw new EngineError("UNSUPPORTED", message, { feature: "bullmq", server: "member" });
}
