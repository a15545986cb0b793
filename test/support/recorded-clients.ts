/**
 * Clients that record a history for the checkers. They run in the test process, so that killing a
 * node loses no records. An operation starts when it is sent to the node's process and ends when
 * its response arrives here.
 */
import type { Consistency } from "d-engine";
import { checkLinearizability } from "../simulation/checkers/linearizability.ts";
import { DataModel, type DataChange, type Operation, type OperationBody } from "../simulation/checkers/history.ts";
import type { PerformResult, TestNode } from "./node-commands.ts";
import { NodeCommandError } from "./process-cluster.ts";

const KEYS: readonly string[] = Array.from({ length: 8 }, (_, i) => `key/${i}`);
/** Pause between a client's operations, so that the engine still retains the full history at the end. */
const PAUSE_MS = 4;

const now = (): number => performance.now();

/**
 * Performs and records one operation and its result. A NodeCommandError does not cause a rejection,
 * because failures are part of the history.
 */
export async function recordCall(
  operations: Operation[],
  call: Pick<Operation, "client" | "node" | "body" | "consistency">,
  perform: () => Promise<PerformResult>,
): Promise<Operation> {
  const operation: Operation = { ...call, call: now(), outcome: "unknown", end: Number.POSITIVE_INFINITY, revision: undefined };
  operations.push(operation);
  try {
    const { revision, ...result } = await perform();
    operation.end = now();
    operation.outcome = "ok";
    operation.revision = revision;
    Object.assign(call.body, result);
  } catch (error) {
    if (!(error instanceof NodeCommandError)) throw error;
    operation.error = error.message;
    if (!error.mayHaveApplied) {
      operation.outcome = "rejected";
      operation.end = now();
    }
  }
  return operation;
}

export class RecordedClients {
  readonly operations: Operation[] = [];
  readonly #lastValues = new Map<string, string | undefined>();
  #lastValueId = 0;
  #stopped = false;
  readonly #running: Promise<void>[] = [];

  /** Starts `perNode` clients per node, which run until stop(). Clients wait while their node is down. */
  start(nodes: readonly TestNode[], perNode: number): void {
    for (const [i, node] of nodes.entries()) {
      for (let client = 0; client < perNode; client += 1)
        this.#running.push(this.#run(`${i}.${client}`, node, i * perNode + client));
    }
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await Promise.all(this.#running);
  }

  get acknowledgedWrites(): number {
    return this.operations.filter(({ outcome, body }) => outcome === "ok" && body.kind !== "get" && body.kind !== "range").length;
  }

  async #run(name: string, node: TestNode, offset: number): Promise<void> {
    for (let count = offset; !this.#stopped; count += 1) {
      if (node.isRunning)
        await this.call(
          name,
          node,
          this.#next(count),
          (["linearizable", "lease", "eventual"] as const)[count % 3] ?? "linearizable",
        );
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    }
  }

  #next(count: number): OperationBody {
    const key = KEYS[(count * 5) % KEYS.length] ?? "";
    switch (count % 10) {
      case 0:
      case 1:
      case 2:
      case 3:
        return { kind: "put", key, value: this.#uniqueValue(), ttlMs: undefined };
      case 4:
        return { kind: "delete", key };
      case 5:
      case 6:
        return { kind: "compareAndSwap", key, expected: this.#lastValues.get(key), value: this.#uniqueValue() };
      case 7:
        return { kind: "range", prefix: "key/", limit: 0 };
      default:
        return { kind: "get", keys: [key] };
    }
  }

  #uniqueValue(): string {
    this.#lastValueId += 1;
    return `v${this.#lastValueId}`;
  }

  async call(client: string, node: TestNode, body: OperationBody, consistency: Consistency): Promise<Operation> {
    const operation = await recordCall(this.operations, { client, node: `${node.name}/${node.pid}`, body, consistency }, () =>
      node.request<PerformResult>({ kind: "perform", body, consistency }),
    );
    if ("values" in body) for (const value of body.values ?? []) this.#lastValues.set(value.key, value.value);
    return operation;
  }

  /** Reads the full MVCC history from each node and checks every client response against it. */
  async check(
    nodes: readonly TestNode[],
  ): Promise<{ readonly operations: number; readonly unknown: number; readonly revision: number }> {
    let revision = 0;
    const [first] = nodes;
    if (first === undefined) throw new Error("no node to read from");
    const last = await this.call("check", first, { kind: "range", prefix: "key/", limit: 0 }, "linearizable");
    revision = last.revision ?? 0;
    if (revision === 0) throw new Error(`the final read failed: ${last.error ?? ""}`);
    let expected: string | undefined;
    for (const node of nodes) {
      const changes = await node.request<readonly DataChange[]>({ kind: "changes", through: revision });
      const text = JSON.stringify(changes);
      expected ??= text;
      if (text !== expected) throw new Error("two members report different histories");
    }
    const model = new DataModel();
    for (const change of JSON.parse(expected ?? "[]") as readonly DataChange[]) model.apply(change);
    checkLinearizability(this.operations, model);
    return {
      operations: this.operations.length,
      unknown: this.operations.filter(({ outcome }) => outcome === "unknown").length,
      revision,
    };
  }
}
