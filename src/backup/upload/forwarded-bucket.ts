/** Lets the backup thread use a bucket that exists only on the application's thread. */
import { MessageChannel, type MessagePort } from "node:worker_threads";
import type { ListedObject } from "../../client/backup-access.ts";
import { asEngineError, fromWire, toWire, type WireError } from "../../errors.ts";
import type { Bucket } from "../buckets/bucket.ts";

/** Transfer the port to the backup thread. */
export interface ForwardedBucket {
  readonly kind: "forwarded";
  readonly url: string;
  readonly hasEpoch: boolean;
  readonly port: MessagePort;
}

type BucketMethod = "create" | "get" | "has" | "list" | "delete" | "readEpoch";
type BucketRequest = readonly [id: number, method: BucketMethod, name: string, bytes: Uint8Array];
/** A listing sends its objects ahead of the result. */
type BucketResponse = {
  readonly id: number;
  readonly objects?: readonly ListedObject[];
  readonly result?: unknown;
  readonly error?: WireError;
};

/** Objects per message of a listing. Copying them takes about a millisecond. */
const FORWARDED_OBJECTS_MAX = 1_000;

/** Serves requests until the other thread ends. It does not keep the process alive. */
export function forwardBucket(bucket: Bucket): ForwardedBucket {
  const { port1: local, port2: port } = new MessageChannel();
  const post = (response: BucketResponse): void => local.postMessage(response, []);
  const execute = async ([id, method, name, bytes]: BucketRequest): Promise<unknown> => {
    if (method === "create") return bucket.create(name, bytes);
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
  return { kind: "forwarded", url: bucket.url, hasEpoch: bucket.readEpoch !== undefined, port };
}

export interface RedirectableBucket extends Bucket {
  /** Sends all requests to another copy of the bucket, also those in flight, which may therefore run twice. */
  redirect(to: ForwardedBucket): void;
}

export function openForwardedBucket({ url, hasEpoch, port }: ForwardedBucket): RedirectableBucket {
  const pending = new Map<number, { readonly request: unknown; onResponse(response: BucketResponse): void }>();
  let nextId = 0;
  const receive = (response: BucketResponse): void => pending.get(response.id)!.onResponse(response);
  port.on("message", receive);
  const call = <T>(method: BucketMethod, name?: string, bytes?: Uint8Array, visit?: (object: ListedObject) => void): Promise<T> =>
    new Promise((resolve, reject) => {
      const request = [nextId, method, name, bytes];
      const onResponse = ({ id, objects, result, error }: BucketResponse): void => {
        if (objects !== undefined) return objects.forEach((object) => visit!(object));
        pending.delete(id);
        return error === undefined ? resolve(result as T) : reject(fromWire(error));
      };
      pending.set(nextId++, { request, onResponse });
      port.postMessage(request, []);
    });
  return {
    url,
    create: (name, bytes) => call("create", name, bytes),
    get: (name) => call("get", name),
    has: (name) => call("has", name),
    list: (prefix, visit) => call("list", prefix, undefined, visit),
    delete: (name) => call("delete", name),
    readEpoch: hasEpoch ? () => call("readEpoch") : undefined,
    close: () => port.close(),
    redirect: (to) => {
      port.off("message", receive);
      port = to.port.on("message", receive);
      for (const { request } of pending.values()) port.postMessage(request, []);
    },
  };
}
