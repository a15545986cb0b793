/** Lets one thread use a bucket that another has opened. */
import { MessageChannel, type MessagePort } from "node:worker_threads";
import type { ListedObject } from "../../client/backup-access.ts";
import { asEngineError, EngineError, fromWire, toWire, type WireError } from "../../errors.ts";
import type { Bucket, DatabaseState } from "../buckets/bucket.ts";

/** Transfer the port to the other thread. */
export interface ForwardedBucket {
  readonly url: string;
  readonly hasEpoch: boolean;
  readonly database: DatabaseState | undefined;
  readonly port: MessagePort;
}

type BucketMethod = "create" | "get" | "has" | "list" | "delete" | "readEpoch";
type BucketRequest = readonly [id: number, method: BucketMethod, name: string, bytesOrEpoch: unknown];
/** A listing sends its objects ahead of the result. */
type BucketResponse = {
  readonly id: number;
  readonly objects?: readonly ListedObject[];
  readonly result?: unknown;
  readonly error?: WireError;
  readonly database?: DatabaseState | undefined;
};

/** Objects per message of a listing. Copying them takes about a millisecond. */
const FORWARDED_OBJECTS_MAX = 1_000;

/** Serves requests until the other thread ends. It does not keep the process alive. */
export function forwardBucket(bucket: Bucket): ForwardedBucket {
  const { port1: local, port2: port } = new MessageChannel();
  const post = (response: BucketResponse): void => local.postMessage({ ...response, database: bucket.inspectDatabase?.() }, []);
  const execute = async ([id, method, name, bytesOrEpoch]: BucketRequest): Promise<unknown> => {
    if (method === "create") return bucket.create(name, bytesOrEpoch as Uint8Array);
    if (method === "get") return bucket.get(name, bytesOrEpoch as string | undefined);
    if (method !== "list") return bucket[method]!(name);
    const objects: ListedObject[] = [];
    await bucket.list(
      name,
      (object) => objects.push(object) === FORWARDED_OBJECTS_MAX && post({ id, objects: objects.splice(0) }),
    );
    return post({ id, objects });
  };
  local.on("message", (request: BucketRequest) => {
    execute(request)
      .then((result) => post({ id: request[0], result }))
      .catch((error: unknown) => post({ id: request[0], error: toWire(asEngineError(error)) }));
  });
  local.unref();
  return { url: bucket.url, database: bucket.inspectDatabase?.(), hasEpoch: bucket.readEpoch !== undefined, port };
}

/** Its requests reject with UNAVAILABLE once the other thread has ended. */
export function openForwardedBucket({ url, hasEpoch, database, port }: ForwardedBucket): Bucket {
  const pending = new Map<number, (response: BucketResponse) => void>();
  let nextId = 0;
  let closedError: WireError | undefined;
  port.on("message", (response: BucketResponse) => {
    ({ database } = response);
    pending.get(response.id)!(response);
  });
  port.once("close", () => {
    closedError = toWire(new EngineError("UNAVAILABLE", `the thread that reaches ${url} has ended`, { reason: "noEndpoint" }));
    for (const [id, onResponse] of pending) onResponse({ id, error: closedError });
  });
  const call = <T>(method: BucketMethod, name?: string, detail?: unknown, visit?: (object: ListedObject) => void): Promise<T> =>
    new Promise((resolve, reject) => {
      if (closedError !== undefined) throw fromWire(closedError);
      const request = [nextId, method, name, detail];
      const onResponse = ({ id, objects, result, error }: BucketResponse): void => {
        try {
          if (objects !== undefined) return objects.forEach((object) => visit!(object));
        } catch (thrown) {
          return reject(asEngineError(thrown));
        }
        pending.delete(id);
        return error === undefined ? resolve(result as T) : reject(fromWire(error));
      };
      pending.set(nextId++, onResponse);
      port.postMessage(request, []);
    });
  return {
    url,
    create: (name, bytes) => call("create", name, bytes),
    get: (name, epoch) => call("get", name, epoch),
    has: (name) => call("has", name),
    list: (prefix, visit) => call("list", prefix, undefined, visit),
    delete: (name) => call("delete", name),
    readEpoch: hasEpoch ? () => call("readEpoch") : undefined,
    close: () => port.close(),
    inspectDatabase: database && (() => database!),
  };
}
