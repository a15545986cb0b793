/** Hands the features their commands, and the work on their records that time makes due. */
import { assert } from "../../assert.ts";
import type { CommandReader } from "../commands/command.ts";
import type { CommandSet, RecordCommand } from "../declarations/command-set.ts";
import type { RecordContext, FeatureMachine, TxnMachine } from "../state/feature-machine.ts";
import { isRecordPrefix, WALL_TIMERS, WINDOW_TIMERS } from "../unversioned/record-format.ts";
import { TXN_COPY_BYTES_PER_RECORD_LOG2 } from "../../limits.ts";
import { COMMAND_SETS, TXN_COMMAND_SETS, txnCommandSetOf } from "../../../features/commands.ts";
import { createFeatureMachines, type FeatureMachines } from "../../../features/state.ts";

export class FeatureDispatcher {
  readonly machines: FeatureMachines;
  /** Hands each command of a transaction to its feature. */
  readonly txn: Required<TxnMachine>;
  readonly #context: RecordContext;
  readonly #all: readonly FeatureMachine[];
  readonly #durable: readonly FeatureMachine[];
  readonly #evictable: readonly FeatureMachine[];
  readonly #byOpcode = new Map<number, FeatureMachine>();
  readonly #byRecordType = new Map<number, FeatureMachine>();

  constructor(context: RecordContext) {
    this.#context = context;
    this.machines = createFeatureMachines(context);
    this.#all = Object.values(this.machines);
    this.#durable = this.#all.filter(({ isEvictable }) => isEvictable !== true);
    this.#evictable = this.#all.filter(({ isEvictable }) => isEvictable === true);
    for (const [name, commandSet] of Object.entries(COMMAND_SETS)) {
      const machine: FeatureMachine = this.machines[name as keyof FeatureMachines];
      this.#byOpcode.set(commandSet.opcode, machine);
      context.data.budget.kinds.push(...machine.spaceKinds);
      for (const type of machine.recordTypes) {
        assert(!this.#byRecordType.has(type), "no two features have the same record type");
        this.#byRecordType.set(type, machine);
      }
    }
    const machineOf = ({ opcode }: CommandSet): TxnMachine => this.#byOpcode.get(opcode) as FeatureMachine & TxnMachine;
    const ownerOf = (command: RecordCommand): TxnMachine => machineOf(txnCommandSetOf(command));
    const txnMachines = TXN_COMMAND_SETS.map(machineOf);
    this.txn = {
      beginTxn: () => txnMachines.forEach((machine) => machine.beginTxn?.()),
      checkInTxn: (prefix, command) => ownerOf(command).checkInTxn(prefix, command),
      growthInTxn: (prefix, command) => ownerOf(command).growthInTxn(prefix, command),
      runInTxn: (prefix, command) => ownerOf(command).runInTxn(prefix, command),
      endTxn: () => txnMachines.forEach((machine) => machine.endTxn?.()),
    };
  }

  /** The cumulative cost of all unversioned writes, in records. Only differences are meaningful. */
  get cost(): number {
    const { unversioned, evictable } = this.#context.data;
    const writtenBytes = unversioned.writtenBytes + evictable.writtenBytes;
    return unversioned.sequence + evictable.sequence + Math.floor(writtenBytes / (1 << TXN_COPY_BYTES_PER_RECORD_LOG2));
  }

  apply(commandSet: CommandSet, commands: CommandReader): void {
    const prefix = commands.key();
    const command = commands.record(commandSet);
    if (command === undefined || !isRecordPrefix(prefix)) this.#context.reject("malformed");
    else this.#byOpcode.get(commandSet.opcode)!.apply(prefix, command);
  }

  onEntryEnd(): void {
    for (const machine of this.#all) machine.onEntryEnd?.();
  }

  onLeaseRemoved(lease: string, cause: "expiry" | "revocation"): void {
    for (const machine of this.#all) machine.onLeaseRemoved?.(lease, cause);
  }

  /** Returns the prefixes of the records that depend on a lease. */
  prefixesOfLease(lease: string): Uint8Array[] {
    return this.#all.flatMap((machine) => machine.prefixOfLease?.(lease) ?? []);
  }

  /** Returns the lease clock reading at which runMaintenanceStep() or runEvictableStep() has work, or Infinity. */
  nextMaintenanceAt(): number {
    const { unversioned, evictable, times } = this.#context.data;
    if (unversioned.bytes === 0 && evictable.bytes === 0 && !unversioned.hasStaleWorkers) return Number.POSITIVE_INFINITY;
    for (const { maintenance } of this.#all) if (maintenance?.isPending === true) return 0;
    const evictableAtMs = evictable.firstRank(WALL_TIMERS);
    return Math.min(
      unversioned.firstRank(WALL_TIMERS) - (times.offsetMs ?? 0),
      evictableAtMs - (times.offsetMs ?? 0),
      unversioned.firstRank(WINDOW_TIMERS) - unversioned.windowOffsetMs,
    );
  }

  /**
   * Does one bounded step of the work that is due at the current entry. Returns false if there is none. The order is replicated.
   */
  runMaintenanceStep(): boolean {
    const context = this.#context;
    const { unversioned } = context.data;
    if (unversioned.bytes === 0 && !unversioned.hasStaleWorkers) return false;
    for (const { maintenance } of this.#durable) if (maintenance?.step() === true) return true;
    const isWindowDue = unversioned.firstRank(WINDOW_TIMERS) <= context.windowMs;
    if (!isWindowDue && unversioned.firstRank(WALL_TIMERS) > context.wallMs) return false;
    const due = unversioned.seek(isWindowDue ? WINDOW_TIMERS : WALL_TIMERS);
    this.#byRecordType.get(unversioned.header(due).type)!.onTimer(due);
    return true;
  }

  /** Like runMaintenanceStep(), for the evictable records. */
  runEvictableStep(): boolean {
    const { evictable } = this.#context.data;
    if (evictable.bytes === 0) return false;
    if (evictable.firstRank(WALL_TIMERS) > this.#context.wallMs)
      return this.#evictable.some(({ maintenance }) => maintenance?.step() === true);
    const due = evictable.seek(WALL_TIMERS);
    this.#byRecordType.get(evictable.header(due).type)!.onTimer(due);
    return true;
  }
}
