/** Adds a tree of jobs in one transaction. */
import { maxTxnBytes } from "../../../client/calls/txn-budget.ts";
import type { CallOptions } from "../../../client/common-types.ts";
import type { Primitives } from "../../../client/primitives.ts";
import { TXN_OPS_CEILING } from "../../../core/limits.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import { encodeJobReference } from "../commands/job-reference.ts";
import { checkChoice, checkOptions, describeValue } from "../../../client/validation.ts";
import type { AddOptions, FlowChild, FlowJob } from "../api.ts";
import { decodeId, NO_BYTES } from "./job-codec.ts";
import type { PreparedJob } from "./producer.ts";
import type { QueueContext } from "./queue-context.ts";
import { POLICY_OPTIONS } from "./queue-options.ts";
import { retryIfEntryIsFull, type QueueCalls } from "./queue-calls.ts";
import type { AddCommand } from "../commands/job-commands.ts";

const KNOWN_ROOT: ReadonlySet<string> = new Set([...POLICY_OPTIONS, "data", "id", "name", "delayMs", "group", "children"]);
const KNOWN_CHILD: ReadonlySet<string> = new Set([...KNOWN_ROOT, "queue", "ifFailed"]);
const ADVICE = "add a parent with fewer or smaller children at a time";

/** The part of JobQueue that a flow needs. */
interface FlowQueue {
  prepareFlowJob(data: unknown, options: AddOptions): PreparedJob & { readonly context: QueueContext };
}

interface PendingJob {
  readonly job: FlowChild;
  /** The defaults that it takes from its parent. */
  readonly queue: FlowQueue;
  readonly id: string | undefined;
  readonly parent: Uint8Array;
}

export interface FlowEntry {
  readonly calls: QueueCalls;
  readonly command: AddCommand;
}

/** A parent must precede its children. Resolves with the ID of each job, or of the one that has made it unnecessary. */
export async function addAtomically(client: Primitives, entries: readonly FlowEntry[], options: CallOptions): Promise<string[]> {
  checkFlowLength(entries.length);
  const adds = entries.map(({ calls, command }) => calls.toOp(decodeId(command.id), command));
  try {
    const { results } = await retryIfEntryIsFull(() => client.txn({ success: adds }, options));
    return results.map(({ id }) => id);
  } catch (error) {
    const argument = EngineError.is(error, "INVALID_ARGUMENT") ? error.details.argument : undefined;
    if (argument === "txn") throw invalidArgument("flow", `has too many deduplicated jobs: raise limits.maxTxnOps, or ${ADVICE}`);
    if (argument !== "value") throw error;
    throw flowTooLargeError();
  }
}

export function checkFlowLength(jobs: number): void {
  if (jobs > TXN_OPS_CEILING) throw invalidArgument("flow", `may have ${TXN_OPS_CEILING} jobs, got ${jobs}: ${ADVICE}`);
}

function flowTooLargeError(): EngineError {
  return invalidArgument("flow", `is added with one request, which is too large: raise limits.maxRequestBytes, or ${ADVICE}`);
}

/** Implements Queue.addFlow(). */
export async function addFlow(root: FlowQueue, { scope }: QueueContext, flow: FlowJob, options: CallOptions): Promise<string> {
  const pending: PendingJob[] = [{ job: flow, queue: root, id: undefined, parent: NO_BYTES }];
  const entries: FlowEntry[] = [];
  const contexts = new Set<QueueContext>();
  const validations: Promise<void>[] = [];
  let bytes = 0;
  // The list grows while it is read. A flow that contains itself ends at the limit.
  for (const { job, parent, ...defaults } of pending) {
    checkOptions(job ?? null, parent.length === 0 ? KNOWN_ROOT : KNOWN_CHILD, "flow");
    const { data, children = [], queue: ownQueue, ifFailed = "failParent", ...addOptions } = job;
    const queue = (ownQueue ?? defaults.queue) as FlowQueue;
    checkChoice(ifFailed, "ifFailed", ["failParent", "ignore"]);
    if (!Array.isArray(children as unknown))
      throw invalidArgument("children", `must be an array, got ${describeValue(children)}`);
    checkFlowLength(pending.length + children.length);
    const prepared = queue?.prepareFlowJob?.(data, { ...addOptions, id: job.id ?? defaults.id });
    if (prepared?.context.scope.internalCalls !== scope.internalCalls)
      throw invalidArgument("queue", "must be a Queue of the same client, or of one of its namespaces");
    const { id, command, validation, context } = prepared;
    if ((bytes += command.payload.length) > maxTxnBytes(scope.host, true)) throw flowTooLargeError();
    const link = parent.length === 0 ? undefined : { reference: parent, ifFailed, isNew: true };
    entries.push({ calls: context.calls, command: { ...command, waitsForChildren: children.length > 0, parent: link } });
    contexts.add(context);
    if (validation !== undefined) validations.push(validation);
    const reference = encodeJobReference(context.key, command.id);
    for (const [at, child] of children.entries()) pending.push({ job: child, queue, id: `${id}.${at}`, parent: reference });
  }
  await Promise.all(validations);
  const [id] = await addAtomically(scope.client, entries, options);
  for (const context of contexts) context.unsavedSettings = undefined;
  return id!;
}
