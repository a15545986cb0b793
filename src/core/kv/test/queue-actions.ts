/** Random actions on queues, for the model's harness and for the fuzzer. */
import fc from "fast-check";
import { mapKeyToBytes } from "../../bytes.ts";
import { JOB_INLINE_PAYLOAD_BYTES_MAX, QUEUE_CLAIM_BYTES_MAX } from "../../limits.ts";
import type { CommandBatch } from "../commands/command.ts";
import { packTxn } from "../commands/txn-codec.ts";
import type { TxnCommandOp } from "../commands/txn-command.ts";
import { packQueueCommand, type QueueCommand, type Settlement } from "../queues/queue-command.ts";
import type { StoredSettings } from "../queues/queue-settings.ts";
import type { AddressedCommand } from "./queue-model.ts";

/** One is a prefix of the other. */
export const PREFIXES: readonly string[] = ["q/", "q/r/"];
export const LEASES: readonly string[] = ["0000000000000001", "0000000100000000", "8000000000000001"];
/** The transactions increment this key. */
export const COUNTER_KEY: Uint8Array = mapKeyToBytes("counter");

/** `claim` counts back from the newest claim, which may have ended or belong to another worker. */
type SettlementPlan = Omit<Settlement, "id" | "token"> & { readonly claim: number };

/** `lag` is how many of the worker's later commands have overtaken this one. */
type WorkerPlan = { readonly prefix: string; readonly lease: string; readonly lag: number };

type CommandPlan =
  | { readonly do: "command"; readonly prefix: string; readonly command: QueueCommand }
  | ({ readonly do: "register"; readonly claim: number; readonly isClosing: boolean } & WorkerPlan)
  | ({
      readonly do: "exchange";
      readonly settlements: readonly SettlementPlan[];
      readonly maxJobs: number;
      readonly wantsSuspect: boolean;
      /** Sends it as the worker that made the first settlement's claim. */
      readonly isOwner: boolean;
    } & WorkerPlan);

type LeaseStep =
  | { readonly do: "grant"; readonly lease: string; readonly ttlMs: number }
  | { readonly do: "revoke"; readonly lease: string };

export type StepPlan = CommandPlan | LeaseStep | { readonly do: "txn"; readonly ops: readonly CommandPlan[] };

/** One command of an entry. */
export type Step =
  | LeaseStep
  | { readonly do: "queue"; readonly op: AddressedCommand }
  | { readonly do: "txn"; readonly ops: readonly AddressedCommand[] };

export type QueueAction =
  | { readonly do: "entry"; readonly steps: readonly StepPlan[] }
  /** `wallStepMs` is a correction of the wall clock. */
  | { readonly do: "wait"; readonly ms: number; readonly wallStepMs: number }
  /** The first "snapshot" starts one, and the next installs it on the follower. */
  | { readonly do: "snapshot" | "restore" | "maintain" };

function weighted<T>(...choices: readonly (readonly [weight: number, arbitrary: fc.Arbitrary<T>])[]): fc.Arbitrary<T> {
  return fc.oneof(...choices.map(([weight, arbitrary]) => ({ weight, arbitrary })));
}

const oneOf = fc.constantFrom;
const rarely = oneOf(false, false, false, false, false, false, false, true);
const bytesOf = (...texts: readonly string[]): fc.Arbitrary<Uint8Array> => oneOf(...texts.map((text) => mapKeyToBytes(text)));
const NO_LIMIT = Number.POSITIVE_INFINITY;

const id = bytesOf("a", "b", "c", "d", "e", "f", "ab", "\0", "\xff", "\xffq");
/** Times are multiples of 10 ms, so that the rate limit never merges claims of different times. */
const delayMs = oneOf(0, 0, 0, 10, 100, 2_000);
const claim = oneOf(0, 0, 0, 1, 1, 2, 3, 6);

const settings = oneOf<Partial<StoredSettings>[]>(
  ...[0, 0, 1].map((paused) => ({ paused })),
  ...[1, 2, NO_LIMIT].map((globalConcurrency) => ({ globalConcurrency })),
  ...[1, 3, NO_LIMIT].flatMap((rateMax) => [100, 640].map((rateWindowMs) => ({ rateMax, rateWindowMs }))),
  ...[1, 3, NO_LIMIT].map((maxBacklog) => ({ maxBacklog })),
  ...[0, 1, NO_LIMIT].map((count) => ({ completedMaxCount: count, failedMaxCount: count })),
  ...[0, 100, NO_LIMIT].flatMap((ageMs) => [{ completedMaxAgeMs: ageMs }, { failedMaxAgeMs: ageMs }]),
);

const add: fc.Arbitrary<QueueCommand> = fc.record({
  kind: oneOf("add"),
  settings: weighted<Partial<StoredSettings> | undefined>([9, oneOf(undefined)], [1, settings]),
  id,
  options: bytesOf("", "{}"),
  payload: bytesOf("", "1", "2", "3".repeat(JOB_INLINE_PAYLOAD_BYTES_MAX), "4".repeat(JOB_INLINE_PAYLOAD_BYTES_MAX + 1)),
  priority: oneOf(0, 0, 0, -1, 1),
  delayMs,
  maxAttempts: oneOf(1, 2, 9),
  maxStalls: oneOf(0, 1, 3),
});

const settlement: fc.Arbitrary<SettlementPlan> = fc.record({
  claim,
  outcome: oneOf("complete", "complete", "fail", "fail", "giveUp", "release", "defer"),
  delayMs,
  value: bytesOf("x", "yy", ""),
  stack: bytesOf("", "at"),
});

const prefix = oneOf(PREFIXES[0]!, PREFIXES[0]!, PREFIXES[0]!, PREFIXES[1]!);
const lease = oneOf(...LEASES);
/** The last lease usually works for the second queue. */
const worker: fc.Arbitrary<WorkerPlan> = fc
  .record({ lease, isMisplaced: rarely, lag: oneOf(0, 0, 0, 0, 0, 0, 1, 3) })
  .map(({ isMisplaced, ...plan }) => ({ ...plan, prefix: PREFIXES[Number((plan.lease === LEASES[2]) !== isMisplaced)]! }));

function onQueue(command: fc.Arbitrary<QueueCommand>): fc.Arbitrary<CommandPlan> {
  return fc.record({ do: oneOf("command"), prefix, command });
}

function exchange(settlements: fc.Arbitrary<SettlementPlan[]>, maxJobs: fc.Arbitrary<number>): fc.Arbitrary<CommandPlan> {
  const rest = fc.record({
    settlements,
    maxJobs,
    wantsSuspect: oneOf(false, false, false, true),
    isOwner: rarely.map((is) => !is),
  });
  return fc.tuple(worker, rest).map(([plan, fields]) => ({ do: "exchange", ...plan, ...fields }));
}

const register = fc
  .tuple(worker, fc.record({ claim, isClosing: rarely }))
  .map(([plan, fields]) => ({ do: "register", ...plan, ...fields }) as const);

const txnOp = fc.oneof(onQueue(add), exchange(fc.array(settlement, { minLength: 1, maxLength: 1 }), oneOf(0)));

const someSteps: fc.Arbitrary<readonly StepPlan[]> = weighted<StepPlan | readonly StepPlan[]>(
  [10, onQueue(add)],
  [14, exchange(fc.array(settlement, { maxLength: 3 }), oneOf(1, 1, 2, 5, 0))],
  [1, register],
  [4, fc.tuple(register, oneOf(200, 3_000, 60_000)).map(([plan, ttlMs]) => [{ do: "grant", lease: plan.lease, ttlMs }, plan])],
  [2, fc.record({ do: oneOf("revoke"), lease })],
  [3, fc.record({ do: oneOf("txn"), ops: fc.array(txnOp, { minLength: 1, maxLength: 3 }) })],
  [3, onQueue(fc.record({ kind: oneOf("retry", "remove"), id }))],
  [3, onQueue(fc.record({ kind: oneOf("configure"), settings }))],
  [1, onQueue(oneOf({ kind: "delete" }))],
).map((plans) => [plans].flat());

export const queueActions: fc.Arbitrary<readonly QueueAction[]> = fc.array(
  weighted<QueueAction>(
    [40, fc.array(someSteps, { minLength: 1, maxLength: 3 }).map((steps) => ({ do: "entry", steps: steps.flat() }))],
    [12, fc.record({ do: oneOf("wait"), ms: oneOf(10, 50, 90, 100, 600, 2_000), wallStepMs: oneOf(0, 0, 0, 0, 0, -500, 500) })],
    [6, fc.record({ do: oneOf("snapshot", "maintain") })],
    [1, fc.record({ do: oneOf("restore") })],
  ),
  { maxLength: 120, size: "max" },
);

/** Turns plans into commands, like workers that remember their claims. */
export class StepPlanner {
  /** The harness appends the claims that it sees. */
  readonly claims: { readonly prefix: string; readonly lease: string; readonly id: Uint8Array; readonly token: number }[] = [];
  #serial = 3;

  plan(step: StepPlan): Step {
    if (step.do === "grant" || step.do === "revoke") return step;
    return step.do === "txn"
      ? { do: "txn", ops: step.ops.map((op) => this.#address(op)) }
      : { do: "queue", op: this.#address(step) };
  }

  #address(plan: CommandPlan): AddressedCommand {
    if (plan.do === "command") return [plan.prefix, plan.command];
    const claimAt = (back: number) => this.claims.at(-1 - back) ?? { ...plan, id: COUNTER_KEY, token: 0 };
    const serial = ++this.#serial - plan.lag;
    if (plan.do === "register") {
      const { isClosing } = plan;
      return [plan.prefix, { kind: "register", lease: plan.lease, serial, lastToken: claimAt(plan.claim).token, isClosing }];
    }
    const { maxJobs, wantsSuspect, isOwner } = plan;
    const sender = isOwner && plan.settlements.length > 0 ? claimAt(plan.settlements[0]!.claim) : plan;
    const settlements = plan.settlements.map((run) => ({ ...run, id: claimAt(run.claim).id, token: claimAt(run.claim).token }));
    const fields = { lease: sender.lease, serial, settlements, maxJobs, maxBytes: QUEUE_CLAIM_BYTES_MAX, wantsSuspect };
    return [sender.prefix, { kind: "exchange", ...fields }];
  }
}

export function appendStep(batch: CommandBatch, step: Step): void {
  switch (step.do) {
    case "grant":
      return batch.grantLease(step.lease, step.ttlMs);
    case "revoke":
      return batch.revokeLease(step.lease);
    case "queue":
      return batch.queue(mapKeyToBytes(step.op[0]), packQueueCommand(step.op[1]));
    case "txn": {
      const ops = step.ops.map(([key, command]): TxnCommandOp => ({ kind: "queue", key: mapKeyToBytes(key), command }));
      const increment = { kind: "increment", key: COUNTER_KEY, by: 1, lease: undefined, ttlMs: undefined } as const;
      return batch.txn(packTxn({ compare: [], success: [increment, ...ops], failure: [] }));
    }
  }
}
