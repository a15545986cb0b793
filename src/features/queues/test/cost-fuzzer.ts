/**
 * Searches for entries whose cost is far above their size. It fills queues with jobs whose values are large, and then measures
 * what small commands and transactions write.
 */
import assert from "node:assert/strict";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { packTxn } from "../../../core/kv/commands/txn-codec.ts";
import { ENTRY_WRITTEN_BYTES_MAX } from "../../../core/kv/state/feature-machine.ts";
import { apply, newMachine, packBatch, type Build } from "../../../core/kv/test/apply-helpers.ts";
import { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { QUEUE_COMMAND_SET } from "../commands/queue-codecs.generated.ts";
import type { QueueCommand } from "../commands/queue-command.ts";
import { JOB_OPTIONS_BYTES_MAX } from "../limits.ts";
import { ACTIVE } from "../state/records/queue-records.ts";
import { MixedCommandGenerator, type QueueOp } from "./mixed-commands.ts";
import { addCommand, namedRecords, QueueCommandGenerator, registerCommand, SILENT_LISTENER } from "./queue-commands.ts";

const PREFIX = mapKeyToBytes("q/");
const BALLAST_PREFIX = mapKeyToBytes("ballast/");
const LEASE = "0000000000000001";
const IDS = 8;
const LARGE = new Uint8Array(256 << 10);
/** What a command may write in any entry: a multiple of its own size, and a few small records, such as its queue's. */
const BYTES_PER_BYTE = 4;
const FIXED_BYTES = 1_024;
/** Enough copies of a large value to exceed an entry's budget. */
const REPETITIONS = (2 * ENTRY_WRITTEN_BYTES_MAX) / LARGE.length;
const STEPS_PER_PROBE = 200;

export function simulate({ seed, steps }: { readonly seed: number; readonly steps: number }): void {
  const fuzzer = new CostFuzzer(seed);
  for (let step = 1; step <= steps; step++) {
    fuzzer.grow();
    if (step % 10 === 0) fuzzer.probeRepetition();
    if (step % STEPS_PER_PROBE === 0) fuzzer.probeFullEntry();
  }
}

/** Makes what the command stores large. */
function inflate(command: QueueCommand): QueueCommand {
  if (command.kind === "add") return { ...command, payload: LARGE, options: LARGE.subarray(0, JOB_OPTIONS_BYTES_MAX) };
  if (command.kind !== "ackAndClaim") return command;
  return { ...command, acks: command.acks.map((ack) => (ack.outcome === "complete" ? { ...ack, value: LARGE } : ack)) };
}

function single(command: QueueCommand, prefix = PREFIX): Build {
  return (batch) => batch.record(QUEUE_COMMAND_SET, prefix, command);
}

function transaction(success: readonly QueueOp[]): Build {
  return (batch) => batch.txn(packTxn({ compare: [], success, failure: [] }));
}

class CostFuzzer {
  readonly #machine = newMachine();
  readonly #random: SimRandom;
  readonly #plain: QueueCommandGenerator;
  readonly #mixed: MixedCommandGenerator;
  #serial = 0;

  constructor(seed: number) {
    this.#random = new SimRandom(seed);
    this.#plain = new QueueCommandGenerator(this.#random, IDS);
    this.#mixed = new MixedCommandGenerator(this.#random, [PREFIX], IDS);
    apply(this.#machine, (batch) => batch.grantLease(LEASE, 60_000));
    apply(this.#machine, single(registerCommand(LEASE)));
  }

  grow(): void {
    apply(this.#machine, single(inflate(this.#command())));
    while (!this.#machine.maintain(1_000));
  }

  /** A transaction that repeats the operations of some flows stays within the budget. */
  probeRepetition(): void {
    const ops = [...this.#mixed.flow(1).slice(0, 2), ...this.#mixed.flow(1).slice(0, 2)];
    const build = transaction(Array.from({ length: REPETITIONS }, () => ops).flat());
    const { unversioned } = this.#machine;
    const before = unversioned.writtenBytes;
    apply(this.#machine, build);
    const cost = unversioned.writtenBytes - before;
    assert.ok(cost <= ENTRY_WRITTEN_BYTES_MAX + this.#allowanceOf(build), `a transaction writes ${cost} bytes`);
  }

  /** Once an entry has spent its budget, no command or transaction writes much more than its own size. */
  probeFullEntry(): void {
    const machine = this.#machine;
    const ballast = Array.from({ length: ENTRY_WRITTEN_BYTES_MAX / LARGE.length }, (_, at) =>
      single(addCommand(String(at), { payload: LARGE }), BALLAST_PREFIX),
    );
    const probes = Array.from({ length: STEPS_PER_PROBE }, () =>
      this.#random.chance(0.3) ? transaction(this.#mixed.flow(1)) : single(this.#command()),
    );
    // A published event writes nothing, and tells the listener that the command before it has ended.
    const marker = single({ kind: "publish", value: Uint8Array.of(0) }, BALLAST_PREFIX);
    const totals: number[] = [];
    machine.features.queues.store.listener = {
      ...SILENT_LISTENER,
      onEvent(prefix) {
        if (prefix === mapKey(BALLAST_PREFIX)) totals.push(machine.unversioned.writtenBytes);
      },
    };
    apply(machine, (batch) => {
      for (const build of [...ballast, marker, ...probes.flatMap((probe) => [probe, marker])]) build(batch);
    });
    for (const [at, probe] of probes.entries()) {
      const cost = totals[at + 1]! - totals[at]!;
      assert.ok(cost <= this.#allowanceOf(probe), `command ${at} of a full entry writes ${cost} bytes`);
    }
    apply(machine, single({ kind: "delete" }, BALLAST_PREFIX));
  }

  #allowanceOf(build: Build): number {
    return FIXED_BYTES + BYTES_PER_BYTE * packBatch(build).record.length;
  }

  #command(): QueueCommand {
    const machine = this.#machine;
    if (this.#random.chance(0.7)) return this.#mixed.command(machine, PREFIX, LEASE);
    const runs = namedRecords(machine, mapKey(PREFIX), ACTIVE);
    const claims = runs.map(({ name, ref }) => ({ id: name, token: machine.unversioned.header(ref).tiebreak }));
    return this.#plain.command({ lease: LEASE, serial: ++this.#serial, claims });
  }
}
