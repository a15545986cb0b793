/** Performs the operations of a recorded history through the etcd client port. */
import type { Consistency } from "d-engine";
import type { OperationBody, ReadValue } from "../simulation/checkers/history.ts";
import { RpcError } from "../../src/rpc/index.ts";
import { bytes, text, WireClient } from "../../src/server/test/wire.ts";
import type { PerformResult } from "../support/node-commands.ts";
import { NodeCommandError } from "../support/process-cluster.ts";

const KV = "etcdserverpb.KV";
const CALL_TIMEOUT_MS = 3_000;

interface WireKeyValue {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
  readonly mod_revision: number;
  readonly create_revision: number;
  readonly version: number;
}

function toReadValue(key: string, kv: WireKeyValue | undefined): ReadValue {
  if (kv === undefined) return { key, value: undefined, modRevision: 0, createRevision: 0, version: 0 };
  const { value, mod_revision: modRevision, create_revision: createRevision, version } = kv;
  return { key: text(kv.key), value: text(value), modRevision, createRevision, version };
}

/** Returns whether this client supports the operation: no leases, and only single-key gets. */
export function isSupportedByEtcdClient(body: OperationBody): boolean {
  if (body.kind === "get") return body.keys.length === 1;
  return ["put", "delete", "compareAndSwap", "range"].includes(body.kind) && !("lease" in body);
}

export class ChaosEtcdClient {
  readonly #client: WireClient;
  readonly #cleanups: (() => unknown)[] = [];

  constructor(address: string) {
    this.#client = new WireClient({ after: (cleanup) => this.#cleanups.push(cleanup) }, address);
  }

  /** Performs one operation, treating "lease" reads as "linearizable". Rejects with a NodeCommandError. */
  async perform(body: OperationBody, consistency: Consistency): Promise<PerformResult> {
    try {
      return await this.#perform(body, consistency === "eventual");
    } catch (error) {
      if (!RpcError.is(error)) throw error;
      throw new NodeCommandError({ code: `status ${error.code}`, mayHaveApplied: error.mayHaveRun, message: error.message });
    }
  }

  async #perform(body: OperationBody, serializable: boolean): Promise<PerformResult> {
    const client = this.#client;
    const options = { timeoutMs: CALL_TIMEOUT_MS };
    switch (body.kind) {
      case "put": {
        const { header } = await client.call(KV, "Put", { key: bytes(body.key), value: bytes(body.value) }, options);
        return { revision: header!.revision };
      }
      case "delete": {
        const { header, deleted } = await client.call(KV, "DeleteRange", { key: bytes(body.key) }, options);
        return { revision: header!.revision, deleted };
      }
      case "compareAndSwap": {
        const key = bytes(body.key);
        // The version of a missing key is 0.
        const compare =
          body.expected === undefined ? { key, target: 0, version: 0 } : { key, target: 3, value: bytes(body.expected) };
        const success = [{ request_put: { key, value: bytes(body.value) } }];
        return { swapped: (await client.call(KV, "Txn", { compare: [compare], success }, options)).succeeded };
      }
      case "get": {
        const [key = ""] = body.keys;
        const { kvs } = await client.call(KV, "Range", { key: bytes(key), serializable }, options);
        return { values: [toReadValue(key, kvs[0])] };
      }
      case "range": {
        // The prefix ends in "/", whose successor is "0".
        const range = {
          key: bytes(body.prefix),
          range_end: bytes(`${body.prefix.slice(0, -1)}0`),
          limit: body.limit,
          serializable,
        };
        const { header, kvs, count } = await client.call(KV, "Range", range, options);
        return { revision: header!.revision, count, values: kvs.map((kv) => toReadValue("", kv)) };
      }
      default:
        throw new RangeError(`${body.kind} is not supported by the etcd client`);
    }
  }

  async close(): Promise<void> {
    await Promise.all(this.#cleanups.map((cleanup) => cleanup()));
  }
}
