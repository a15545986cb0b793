/** Queues with one bug each. They replace public methods, so they need no special build. */
import type { KvMachine } from "../machine/machine.ts";
import type { QueueCommand } from "../queues/queue-command.ts";
import { ACTIVE } from "../queues/queue-records.ts";
import { DEFAULT_SETTINGS, type StoredSettings } from "../queues/queue-settings.ts";

export interface QueueMutant {
  readonly name: string;
  readonly mutate: (machine: KvMachine) => void;
}

function replace<T extends object, K extends keyof T>(object: T, name: K, wrap: (original: T[K]) => T[K]): void {
  object[name] = wrap((object[name] as () => unknown).bind(object) as T[K]);
}

/** Changes each command after it has been checked. */
function rewrite({ queues }: KvMachine, change: (command: QueueCommand, owner: Uint8Array) => QueueCommand): void {
  replace(queues, "run", (run) => (owner, command, user) => run(owner, change(command, owner), user));
}

function ignoreWhenClaiming({ queues }: KvMachine, name: keyof StoredSettings): void {
  replace(queues, "countClaimable", (count) => (queue, list) => {
    return count({ ...queue, settings: { ...queue.settings, [name]: DEFAULT_SETTINGS[name] } }, list);
  });
}

/** The comparison with the model must detect each of these. */
export const MODEL_MUTANTS: readonly QueueMutant[] = [
  {
    name: "a settlement's token is ignored",
    mutate: (machine) =>
      rewrite(machine, (command, owner) => {
        if (command.kind !== "exchange") return command;
        const { store } = machine.queues;
        const tokenOf = (ref: number): number => (ref === 0 ? 0 : store.job(ref).tiebreak);
        const settlements = command.settlements.map((run) => ({ ...run, token: tokenOf(store.findJob(owner, run.id)) }));
        return { ...command, settlements };
      }),
  },
  {
    name: "a transaction is applied although its claim is lost",
    mutate: ({ queues }) => replace(queues, "checkInTxn", () => (owner, command) => queues.check(owner, command)),
  },
  {
    name: "an overtaken exchange claims jobs",
    mutate: ({ queues }) => replace(queues.store, "worker", (read) => (ref) => ({ ...read(ref), serial: 0 })),
  },
  {
    name: "a registration requeues the jobs that its worker has received",
    mutate: (machine) => rewrite(machine, (command) => (command.kind === "register" ? { ...command, lastToken: 0 } : command)),
  },
  {
    name: "the end of a lease leaves its jobs active",
    mutate: ({ queues }) => replace(queues, "onLeaseRemoved", () => () => {}),
  },
  {
    name: "a restore counts against the jobs of the old workers",
    mutate: ({ queues }) => replace(queues.upkeep, "endWorker", (end) => (ref) => end(ref, false)),
  },
  { name: "the global concurrency is ignored", mutate: (machine) => ignoreWhenClaiming(machine, "globalConcurrency") },
  { name: "the rate limit is ignored", mutate: (machine) => ignoreWhenClaiming(machine, "rateMax") },
  {
    name: "a retried job loses its position",
    mutate: ({ queues }) =>
      replace(
        queues.store,
        "requeue",
        (requeue) => (queue, ref, job, delayMs) => requeue(queue, ref, { ...job, order: 0 }, delayMs),
      ),
  },
  {
    name: "a timer fires late",
    mutate: ({ queues }) => replace(queues.upkeep, "schedule", (schedule) => (queue, dueAt) => schedule(queue, dueAt + 1)),
  },
  {
    name: "an idle leader does not log an entry for work that is due",
    mutate: (machine) => replace(machine, "nextUpkeepAt", (next) => () => next() + 1),
  },
  { name: "finished jobs never expire", mutate: ({ queues }) => replace(queues.upkeep, "isExpired", () => () => false) },
  {
    name: "a removed job leaves its payload behind",
    mutate: ({ queues: { store } }) => replace(store, "deleteJob", () => (_queue, ref) => store.records.delete(ref)),
  },
  {
    name: "a delayed job wakes no worker",
    mutate: ({ queues: { store, upkeep } }) =>
      replace(upkeep, "onTimer", (onTimer) => (ref) => {
        const { listener } = store;
        store.listener = undefined;
        onTimer(ref);
        store.listener = listener;
      }),
  },
  { name: "the end of a job is not reported", mutate: ({ queues }) => replace(queues.store, "reportEnd", () => () => {}) },
  {
    name: "new settings are cached but not stored",
    mutate: ({ queues }) =>
      replace(queues.store, "saveQueue", (save) => (queue) => save({ ...queue, settings: { ...queue.settings, maxBacklog: 9 } })),
  },
  {
    name: "a snapshot does not pin the records that it reads",
    mutate: ({ unversioned }) => replace(unversioned, "pin", () => () => ({ revision: 0, release: () => {} })),
  },
];

/** The fuzzer's invariants must detect each of these. */
export const FUZZ_MUTANTS: readonly QueueMutant[] = [
  {
    name: "a rejected command creates its queue",
    mutate: ({ queues }) =>
      replace(queues, "check", (check) => (owner, command) => {
        const rejection = check(owner, command);
        if (rejection !== undefined) queues.store.findOrCreateQueue(owner);
        return rejection;
      }),
  },
  {
    name: "an exchange of an unknown worker is run",
    mutate: ({ queues }) =>
      replace(queues, "check", (check) => (owner, command) => (command.kind === "exchange" ? undefined : check(owner, command))),
  },
  {
    name: "a queue's budget is ignored",
    mutate: ({ queues }) => replace(queues.store.data.budget, "maxQueueBytes", () => () => Number.POSITIVE_INFINITY),
  },
  {
    name: "the state depends on when memory is freed",
    mutate: ({ queues: { store } }) =>
      replace(store, "count", (count) => (queue, list) => {
        return count(queue, list) + Number(list === ACTIVE && store.records.table!.historyBytes > 2_000);
      }),
  },
];
