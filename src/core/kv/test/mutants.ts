/** State machine mutants with one bug each. The model-agreement property must reject all of them. */
import { getHub } from "./hub-registry.ts";
import type { CommandContext } from "../machine/command-context.ts";
import type { KvMachine } from "../machine/machine.ts";
import { SESSION_DUPLICATE, SESSION_APPLY } from "../state/session-table.ts";
import type { RecordRef, Table } from "../table/table.ts";
import type { TxnCommand, TxnCommandOp } from "../commands/txn-command.ts";
import { TxnPlanner } from "../machine/txn-planner.ts";
import type { ModelCommand } from "./model-commands.ts";
import { SimpleTable } from "./simple-table.ts";
import type { Action } from "./model-harness.ts";
import { OP_DELETE_KEY } from "../commands/command-header.ts";

export interface KvMutant {
  readonly name: string;
  readonly mutate?: (machine: KvMachine) => void;
  readonly createTable?: () => Table;
  /** Actions that expose the bug, if random ones rarely would. */
  readonly actions?: readonly Action[];
}

/**
 * Thrown if a mutant finds nothing to patch. Tests let it propagate, because the mutant would
 * otherwise count as rejected without testing anything.
 */
export class MissingMutationTarget extends Error {
  constructor(name: string) {
    super(`mutation target ${name} does not exist`);
    this.name = "MissingMutationTarget";
  }
}

/** A method, possibly private. */
type Method = (...args: unknown[]) => unknown;

function method(object: unknown, name: string): Method {
  const value = (object as Record<string, unknown>)[name];
  if (typeof value !== "function") throw new MissingMutationTarget(name);
  return (value as Method).bind(object);
}

function replace(object: unknown, name: string, wrap: (original: Method) => Method): void {
  const original = method(object, name);
  (object as Record<string, unknown>)[name] = wrap(original);
}

function field<T>(object: unknown, name: string): T {
  const value = (object as Record<string, unknown>)[name];
  if (value === undefined) throw new MissingMutationTarget(name);
  return value as T;
}

function applierOf(machine: KvMachine): object {
  return field(machine, "applier");
}

function contextOf(machine: KvMachine): CommandContext {
  return field(machine, "context");
}

interface SyncedCohort {
  readonly activeRevision: number;
  readonly nextRevision: number;
}

function syncedCohort(machine: KvMachine): SyncedCohort {
  return field<SyncedCohort>(getHub(machine), "synced");
}

function moveBoundary(machine: KvMachine, boundary: (synced: SyncedCohort) => number): void {
  const synced = syncedCohort(machine);
  Object.defineProperty(synced, "boundary", { get: () => boundary(synced) });
}

function applyAll(commands: readonly ModelCommand[]): Action {
  return { do: "apply", commands, elapsedMs: 1, slices: [1], peek: false };
}

function applyOne(command: ModelCommand): Action {
  return applyAll([command]);
}

function sessionTable(machine: KvMachine): object {
  return field<object>(field(machine, "data"), "sessions");
}

class OverCompactingTable extends SimpleTable {
  override compact(revision: number, maxRecords: number): boolean {
    return super.compact(Math.min(revision + 1, this.published), maxRecords);
  }
}

class LatestOnlyTable extends SimpleTable {
  override asOf(ref: RecordRef): RecordRef {
    return ref;
  }
}

/** Applies `mutate` to each transaction as it begins. */
function onTxn(machine: KvMachine, mutate: (run: object) => void): void {
  replace(applierOf(machine), "beginTxn", (original) => () => {
    original();
    const run = (applierOf(machine) as { readonly txn?: object }).txn;
    if (run !== undefined) mutate(run);
  });
}

interface LatePlan {
  readonly txn: TxnCommand;
  succeeded: boolean;
  ops: readonly TxnCommandOp[];
  nested: LatePlan[];
}

/** Makes nested transactions evaluate their comparisons when they are reached, instead of up front. */
function evaluateComparesLate(run: object): void {
  replace(run, "enter", (original) => (frame) => {
    const { plan, nested } = frame as { readonly plan: LatePlan; readonly nested: number };
    const { context, phase } = run as {
      readonly context: { readonly data: { readonly table: Table } };
      readonly phase: string;
    };
    if (phase === "run") {
      const { revision } = run as { readonly revision: number };
      const planner = new TxnPlanner(context.data.table, plan.nested[nested]!.txn, revision);
      planner.step(1_000);
      plan.nested[nested] = planner.root as LatePlan;
    }
    original(frame);
  });
}

/** Applies `mutate` to the hub's current and future cohorts. */
function onCohorts(machine: KvMachine, mutate: (cohort: object) => void): void {
  mutate(syncedCohort(machine));
  replace(getHub(machine), "cohortAt", (original) => (...args) => {
    const cohort = original(...args) as object;
    mutate(cohort);
    return cohort;
  });
}

interface WatcherPosition {
  nextRevision: number;
  eventOffset: number;
}

const ALL_KEYS = { start: "", end: undefined, prevKv: false, only: undefined, initial: false, ifCompacted: "throw" } as const;
const WATCHED_KEYS: readonly Action[] = [
  applyAll(["a", "b", "ab", "c"].map((key) => ({ op: "put", key, value: "1" }))),
  { do: "watch", ...ALL_KEYS, back: undefined },
  { do: "credit", watch: 0, bytes: 100_000 },
];
/** Sends a watch the first part of a deletion, assuming one event per part. */
const HALF_SENT: readonly Action[] = [applyOne({ op: "deleteRange", start: "", end: undefined }), { do: "pump", records: 2 }];

/** Bugs that appear only when revisions are sent in parts. */
export const SPLIT_REVISION_MUTANTS: readonly KvMutant[] = [
  {
    name: "a watcher that falls behind between two parts loses an event",
    mutate: (machine) =>
      onCohorts(machine, (cohort) =>
        replace(cohort, "leave", (original) => (member) => {
          original(member);
          const position = member as WatcherPosition;
          if (position.eventOffset > 0) position.eventOffset++;
        }),
      ),
  },
  {
    name: "a watcher that falls behind between two parts receives the first part again",
    mutate: (machine) =>
      onCohorts(machine, (cohort) =>
        replace(cohort, "leave", (original) => (member) => {
          original(member);
          (member as WatcherPosition).eventOffset = 0;
        }),
      ),
  },
  {
    name: "some parts of a revision are lost",
    mutate: (machine) => {
      let sent = 0;
      const midRevision = field<Set<unknown>>(getHub(machine), "midRevision");
      replace(field(getHub(machine), "sink"), "send", (original) => (watcher, output) => {
        const { more } = output as { readonly more: boolean };
        const isLost = more && midRevision.has(watcher) && ++sent % 2 === 0;
        if (!isLost) original(watcher, output);
      });
    },
  },
  {
    name: "progress is sent between two parts",
    mutate: (machine) => replace(field(getHub(machine), "midRevision"), "has", () => () => false),
    actions: [...WATCHED_KEYS, { do: "progress", watch: 0 }, ...HALF_SENT],
  },
  {
    name: "a watcher that rejoins a cohort between two parts loses its offset in the revision",
    mutate: (machine) =>
      onCohorts(machine, (cohort) =>
        replace(cohort, "join", (original) => (watcher) => {
          const position = watcher as WatcherPosition;
          const { boundary } = cohort as { readonly boundary: number };
          // The watcher loses its offset if the cohort is at or before the same revision.
          if (position.nextRevision >= boundary) position.eventOffset = 0;
          original(watcher);
        }),
      ),
    actions: [
      applyAll(["a", "b", "ab", "c"].map((key) => ({ op: "put", key, value: "1" }))),
      { do: "watch", ...ALL_KEYS, back: undefined },
      { do: "credit", watch: 0, bytes: 1 },
      ...HALF_SENT,
      { do: "pump", records: 10 },
      // The other watcher is a few revisions behind, and the two continue together.
      { do: "watch", ...ALL_KEYS, back: 4 },
      { do: "credit", watch: 1, bytes: 100_000 },
      { do: "credit", watch: 0, bytes: 100_000 },
    ],
  },
  {
    name: "a watcher that is reset mid-revision is treated as being in the middle of the next one",
    mutate: (machine) => {
      replace(field(getHub(machine), "resets"), "begin", (original) => (watcher, reason) => {
        const { eventOffset } = watcher as WatcherPosition;
        original(watcher, reason);
        (watcher as WatcherPosition).eventOffset = eventOffset;
      });
    },
    actions: [
      WATCHED_KEYS[0]!,
      { do: "watch", ...ALL_KEYS, ifCompacted: "reset", back: undefined },
      { do: "credit", watch: 0, bytes: 1 },
      ...HALF_SENT,
      { do: "pump", records: 100 },
      { do: "snapshot" },
      { do: "readSnapshot", bytes: 5_000 },
      { do: "readSnapshot", bytes: 5_000 },
      // The history that the watcher needs has been compacted.
      {
        do: "install",
        commands: [...["a", "b", "c"].map((key) => ({ op: "put", key, value: "2" }) as const), { op: "compact", revision: 8 }],
      },
      { do: "credit", watch: 0, bytes: 100_000 },
      { do: "pump", records: 100 },
      ...HALF_SENT,
      { do: "pump", records: 100 },
    ],
  },
  {
    name: "a watcher that has received a part receives it again after a snapshot is installed",
    mutate: (machine) =>
      replace(getHub(machine), "rebase", (original) => (restored) => {
        const watchers = field<Map<number, WatcherPosition>>(getHub(machine), "watchers");
        replace(getHub(machine), "detach", (detach) => (watcher) => {
          detach(watcher);
          (watcher as WatcherPosition).eventOffset = 0;
        });
        original(restored);
        delete (getHub(machine) as unknown as { detach?: unknown }).detach;
        for (const watcher of watchers.values()) watcher.eventOffset = 0;
      }),
    actions: [
      ...WATCHED_KEYS,
      { do: "snapshot" },
      { do: "readSnapshot", bytes: 100_000 },
      { do: "readSnapshot", bytes: 100_000 },
      ...HALF_SENT,
      { do: "install", commands: [] },
    ],
  },
];

export const KV_MUTANTS: readonly KvMutant[] = [
  { name: "compaction frees one revision too many", createTable: () => new OverCompactingTable() },
  { name: "a historical read sees the current state", createTable: () => new LatestOnlyTable() },
  {
    name: "an overwrite does not clear the TTL",
    mutate: (machine) => replace(field(machine, "data"), "detachFromLease", () => () => undefined),
  },
  {
    name: "deleting a missing key adds a revision",
    mutate: (machine) =>
      replace(applierOf(machine), "execute", (original) => () => {
        const before = machine.revision;
        original();
        if (contextOf(machine).commands.op === OP_DELETE_KEY && machine.revision === before) contextOf(machine).revision++;
      }),
  },
  {
    name: "a lease expires a millisecond late",
    mutate: (machine) =>
      replace(field(field(machine, "data"), "leases"), "due", (original) => (clockMs) => original((clockMs as number) - 1)),
  },
  {
    name: "history counts at most 80 bytes for a revision",
    mutate: (machine) =>
      replace(
        field(field(machine, "data"), "history"),
        "add",
        (original) => (revision, bytes) => original(revision, Math.min(bytes as number, 80)),
      ),
  },
  {
    name: "history is trimmed one revision late",
    mutate: (machine) =>
      replace(field(field(machine, "data"), "history"), "trim", (original) => (through) => original((through as number) - 1)),
  },
  {
    name: "a pin does not retain history",
    mutate: (machine) => {
      Object.defineProperty(field(machine, "pins"), "lowestRevision", { value: Number.POSITIVE_INFINITY });
    },
  },
  {
    name: "a watcher that falls behind skips an event",
    mutate: (machine) => {
      const synced = syncedCohort(machine);
      replace(synced, "leave", (original) => (member) => {
        const { activeRevision } = synced;
        original(member);
        if (activeRevision > 0) (member as { nextRevision: number }).nextRevision = activeRevision + 1;
      });
    },
  },
  {
    name: "a watcher joins the synced cohort a revision early",
    mutate: (machine) =>
      moveBoundary(machine, ({ activeRevision, nextRevision }) => (activeRevision > 0 ? activeRevision : nextRevision - 1)),
  },
  {
    name: "watchers receive events before their revision is complete",
    mutate: (machine) => {
      const get = (): number => contextOf(machine).revision + (machine.applying ? 1 : 0);
      Object.defineProperty(machine, "revision", { get });
    },
  },
  {
    name: "progress reports a revision whose events have not been read yet",
    mutate: (machine) => replace(syncedCohort(machine), "nextOf", () => () => machine.revision + 1),
  },
  {
    name: "a watcher misses the revision after a reset",
    mutate: (machine) =>
      replace(field(getHub(machine), "resets"), "step", (original) => (watcher, options) => {
        const part = original(watcher, options) as { readonly more: boolean } | undefined;
        if (part?.more === false) (watcher as { nextRevision: number }).nextRevision++;
        return part;
      }),
  },
  {
    name: "a watcher whose history is gone continues without an error",
    mutate: (machine) =>
      replace(getHub(machine), "ifCompacted", () => (watcher) => {
        (watcher as { hasGap: boolean }).hasGap = false;
        (watcher as { nextRevision: number }).nextRevision = machine.freedRevision + 1;
        method(getHub(machine), "assign")(watcher);
      }),
  },
  {
    name: "watchers continue without an error when history is freed before they have read it",
    mutate: (machine) =>
      replace(getHub(machine), "handleFreedHistory", () => (cohort) => {
        const { frontier } = cohort as { readonly frontier: number };
        if (frontier <= machine.freedRevision) method(cohort, "moveTo")(machine.freedRevision + 1);
      }),
  },
  {
    name: "a watcher that catches up misses the first event",
    mutate: (machine) => replace(getHub(machine), "startCohort", (original) => (revision) => original((revision as number) + 1)),
  },
  {
    name: "a watcher receives old events again after a snapshot is installed",
    mutate: (machine) =>
      replace(getHub(machine), "rebase", (original) => (restored) => {
        replace(syncedCohort(machine), "leave", (leave) => (member) => {
          leave(member);
          (member as { nextRevision: number }).nextRevision--;
        });
        return original(restored);
      }),
  },
  {
    name: "a watcher receives more bytes than its credit allows",
    mutate: (machine) => replace(getHub(machine), "credit", (original) => (id, bytes) => original(id, 2 * (bytes as number))),
  },
  {
    name: "a snapshot loses the remaining TTL of leases",
    mutate: (machine) =>
      replace(field(field(machine, "data"), "leases"), "copyColumns", (original) => () => {
        const columns = original() as { dueMs: Float64Array; ttlMs: Float64Array };
        return { ...columns, dueMs: columns.dueMs.map((dueMs, at) => dueMs + columns.ttlMs[at]!) };
      }),
  },
  {
    name: "a renewal revives an expired lease",
    mutate: (machine) => {
      const leases = field<{ has(id: string): boolean; add(lease: object): void }>(field(machine, "data"), "leases");
      replace(leases, "renew", (original) => (id, clockMs) => {
        if (!leases.has(id as string)) leases.add({ id, ttlMs: 20, dueMs: (clockMs as number) + 20, kind: 0 });
        return original(id, clockMs);
      });
    },
  },
  {
    name: "a granted lease ends with its last key",
    mutate: (machine) =>
      replace(
        field(field(machine, "data"), "leases"),
        "add",
        (original) => (lease) => original({ ...(lease as object), kind: 1 }),
      ),
  },
  {
    name: "a snapshot stores granted leases as leases of puts",
    mutate: (machine) =>
      replace(field(field(machine, "data"), "leases"), "copyColumns", (original) => () => {
        const columns = original() as { kind: Uint8Array };
        return { ...columns, kind: columns.kind.map(() => 1) };
      }),
  },
  {
    name: "a revocation deletes its keys at several revisions",
    mutate: (machine) =>
      replace(applierOf(machine), "removeLease", (original) => (budget) => {
        const changes = field<{ deleted: number; cause: string }>(applierOf(machine), "leaseChanges");
        const before = changes.deleted;
        const remaining = original(Math.min(budget as number, 2));
        if (changes.cause === "revocation" && changes.deleted > before && field<boolean>(changes, "isRemoving"))
          contextOf(machine).revision++;
        return remaining;
      }),
  },
  {
    name: "an ended lease's keys are deleted out of order",
    mutate: (machine) =>
      replace(field(applierOf(machine), "leaseChanges"), "beginRemoval", (original) => (id, cause) => {
        original(id, cause);
        (field(applierOf(machine), "leaseChanges") as { keys: { sorted: boolean } }).keys.sorted = true;
      }),
  },
  {
    name: "a snapshot does not pin the revision that it reads",
    mutate: (machine) => replace(field(machine, "pins"), "acquire", () => () => ({ revision: 0, release: () => undefined })),
  },
  {
    name: "a transaction repeats an operation after a pause",
    mutate: (machine) =>
      replace(applierOf(machine), "runTxn", (original) => (run, budget) => {
        const { phase } = run as { readonly phase: string };
        const remaining = original(run, budget);
        const { frames, isDone } = run as { readonly frames: { at: number }[]; readonly isDone: boolean };
        // Rewind each transaction only once, or one with short slices would never finish.
        if (phase === "run" && !isDone && frames.length === 1 && !("hasRepeated" in frames[0]!))
          Object.assign(frames[0]!, { at: Math.max(0, frames[0]!.at - 1), hasRepeated: true });
        return remaining;
      }),
  },
  {
    name: "the comparisons of a nested transaction see earlier writes of the same transaction",
    mutate: (machine) => onTxn(machine, (run) => evaluateComparesLate(run)),
  },
  {
    name: "each operation of a branch is validated only when it is reached",
    mutate: (machine) =>
      onTxn(machine, (run) => {
        const check = method(run, "check");
        replace(run, "check", () => () => undefined);
        replace(run, "run", (original) => (op) => {
          check(op);
          if ((run as { rejection: unknown }).rejection === undefined) original(op);
        });
      }),
  },
  {
    name: "a rejected transaction adds a revision",
    mutate: (machine) =>
      replace(applierOf(machine), "runTxn", (original) => (run, budget) => {
        const remaining = original(run, budget);
        if ((run as { rejection: unknown }).rejection !== undefined) contextOf(machine).revision++;
        return remaining;
      }),
  },
  {
    name: "a transaction does not see its own writes",
    mutate: (machine) =>
      onTxn(machine, (run) => {
        const { context } = run as { readonly context: { readonly revision: number } };
        replace(run, "get", (original) => (key) => {
          Object.defineProperty(run, "revision", { value: context.revision, configurable: true });
          original(key);
          delete (run as { revision?: number }).revision;
        });
      }),
  },
  {
    name: "each write of a transaction adds a revision",
    mutate: (machine) =>
      onTxn(machine, (run) => {
        let written = 0;
        const { context } = run as { readonly context: { readonly revision: number } };
        replace(run, "write", (original) => (op) => {
          if (written++ > 0) (context as { revision: number }).revision++;
          return original(op);
        });
      }),
  },
  {
    name: "a compaction also removes its target revision",
    mutate: (machine) =>
      replace(
        field(field(machine, "data"), "history"),
        "compact",
        (original) => (through) => original(Math.min((through as number) + 1, machine.revision - 1)),
      ),
  },
  {
    name: "a snapshot loses changes to the history limits",
    mutate: (machine) => {
      const { history } = machine;
      Object.defineProperty(machine, "history", { get: () => history });
    },
  },
  {
    name: "a lease ends in the middle of the transaction that removes its last key",
    mutate: (machine) => onTxn(machine, (run) => replace(run, "reinstateLease", () => () => undefined)),
    actions: [
      applyOne({ op: "put", key: "a", value: "1", ttlMs: 40 }),
      applyOne({
        op: "txn",
        txn: {
          compare: [],
          success: [
            { op: "put", key: "a", value: "2" },
            // The lease of the first command in the first entry.
            { op: "put", key: "b", value: "1", lease: "0000000000010000" },
          ],
          failure: [],
        },
      }),
    ],
  },
  {
    name: "a snapshot loses the sessions' cached responses",
    mutate: (machine) =>
      replace(sessionTable(machine), "copy", (original) => () => {
        const { sessions } = original() as { readonly sessions: readonly { readonly acked: number }[] };
        return { sessions: sessions.map((session) => ({ ...session, highest: session.acked })), results: [] };
      }),
  },
  {
    name: "a retried session command is applied twice",
    mutate: (machine) =>
      replace(sessionTable(machine), "begin", (original) => (command, clockMs) => {
        const verdict = original(command, clockMs);
        return verdict === SESSION_DUPLICATE ? SESSION_APPLY : verdict;
      }),
  },
  {
    name: "a session's window is one too large",
    mutate: (machine) =>
      replace(sessionTable(machine), "add", (original) => (session) => {
        const { window } = session as { readonly window: number };
        return original({ ...(session as object), window: window + 1 });
      }),
  },
  {
    name: "a late duplicate of an acknowledged command is applied",
    mutate: (machine) =>
      replace(sessionTable(machine), "acknowledge", (original) => (session, acked) => original(session, (acked as number) - 1)),
  },
  {
    name: "a session expires a millisecond late",
    mutate: (machine) => replace(sessionTable(machine), "expire", (original) => (clockMs) => original((clockMs as number) - 1)),
  },
  {
    name: "a command does not renew its session",
    mutate: (machine) =>
      replace(
        sessionTable(machine),
        "begin",
        (original) => (command, clockMs) => original(command, Math.min(clockMs as number, 0)),
      ),
  },
  {
    name: "a rejection is not cached",
    mutate: (machine) =>
      replace(sessionTable(machine), "cacheResult", (original) => (op, rejection, ...rest) => {
        if (rejection === 0) original(op, rejection, ...rest);
      }),
  },
  {
    name: "a sorted range is truncated before it is sorted",
    mutate: (machine) =>
      replace(machine, "range", (original) => (request, options) => {
        const reader = original(request, options);
        const { limit } = request as { readonly limit: number };
        const { sorted } = reader as { readonly sorted: { readonly length: number } | undefined };
        if (sorted !== undefined && limit > 0) replace(sorted, "add", (add) => (ref) => (sorted.length < limit ? add(ref) : 0));
        return reader;
      }),
  },
];

/**
 * Lets watchers join mid-revision. Random actions rarely expose this, so the hub's own tests must
 * detect it.
 */
export function allowMidRevisionJoin(machine: KvMachine): void {
  moveBoundary(machine, ({ activeRevision, nextRevision }) => (activeRevision > 0 ? activeRevision : nextRevision));
}
