/** Stores large values with random commands, and then measures what an entry of repeated small ones writes. */
import assert from "node:assert/strict";
import { COMMAND_SETS } from "../../../features/commands.ts";
import { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { ByteReader } from "../../byte-reader.ts";
import { ByteWriter, mapKeyToBytes } from "../../bytes.ts";
import type { CommandSet, RecordCommand } from "../declarations/command-set.ts";
import { codecOf } from "../declarations/layout.ts";
import { ENTRY_WRITTEN_BYTES_MAX } from "../state/feature-machine.ts";
import { apply, newMachine, packBatch } from "./apply-helpers.ts";

const PREFIX = mapKeyToBytes("p/");
const NAME = mapKeyToBytes("n");
const LARGE = new Uint8Array(60_000);
/** Enough copies of a large value to write twice the budget. */
const REPETITIONS = Math.ceil((2 * ENTRY_WRITTEN_BYTES_MAX) / LARGE.length);
/** What a command may write beyond the budget: a multiple of its own size, and a few small records. */
const BYTES_PER_BYTE = 4;
const FIXED_BYTES = 1_024;
const TRIES_MAX = 200;

/** Invents each value that a codec reads, so it generates commands of any layout. */
class InventingReader extends ByteReader {
  readonly #random: SimRandom;
  readonly #isLarge: boolean;

  constructor(random: SimRandom, isLarge: boolean) {
    super();
    this.#random = random;
    this.#isLarge = isLarge;
  }

  override u8(): number {
    return this.#random.pick([0, 0, 0, 1, 2]);
  }

  override flag(): boolean {
    return this.#random.chance(0.3);
  }

  override u32(): number {
    return this.#random.below(3);
  }

  override f64(): number {
    return this.#random.pick([0, 0, 1, 60_000, 3_600_000]);
  }

  override bytes(maxLength = Number.POSITIVE_INFINITY): Uint8Array {
    if (this.#isLarge && maxLength >= LARGE.length && this.#random.chance(0.6)) return LARGE;
    return this.#random.chance(0.8) ? NAME : NAME.subarray(1);
  }
}

/** Returns undefined if it finds no valid command with this code. */
function invent(set: CommandSet, code: number, reader: InventingReader): RecordCommand | undefined {
  const codec = codecOf<RecordCommand>(set.declarationAt(code)!.layout);
  for (let tries = 0; tries < TRIES_MAX; tries++) {
    const writer = new ByteWriter();
    writer.u8(code);
    codec.write(writer, codec.read(reader));
    const command = set.read(writer.take());
    if (command !== undefined) return command;
  }
  return undefined;
}

/** Tries every command of every feature in each round. */
export function simulate({ seed, rounds }: { readonly seed: number; readonly rounds: number }): void {
  const random = new SimRandom(seed);
  const [small, large] = [new InventingReader(random, false), new InventingReader(random, true)];
  // The commands of queues have nested encodings, and a fuzzer of their own.
  const { queues: _, ...sets } = COMMAND_SETS;
  for (const set of Object.values(sets) as CommandSet[]) {
    const machine = newMachine();
    const countWritten = (): number => machine.data.unversioned.writtenBytes + machine.data.evictable.writtenBytes;
    const run = (commands: readonly RecordCommand[]): void => {
      const batch = packBatch((builder) => commands.forEach((command) => builder.record(set, PREFIX, command)));
      const before = countWritten();
      apply(machine, batch);
      const excess = countWritten() - before - BYTES_PER_BYTE * batch.record.length - FIXED_BYTES * commands.length;
      assert.ok(excess <= ENTRY_WRITTEN_BYTES_MAX, `${set.declaration.name} ${commands[0]?.kind} writes ${excess} bytes`);
      while (!machine.maintain(1_000));
    };
    const storing = set.declarations.filter(({ growth }) => growth !== "none");
    for (let round = 0; round < rounds; round++) {
      for (const { code } of set.declarations) {
        for (const each of random.shuffle(storing)) run([invent(set, each.code, large) ?? []].flat());
        // Variants take turns, because a command that changes nothing may write nothing.
        const variants = [code, code, code].flatMap((each) => invent(set, each, small) ?? []);
        assert.ok(variants.length > 0, `${set.declaration.name} has no valid command with the code ${code}`);
        run(Array.from({ length: REPETITIONS }, () => variants).flat());
      }
    }
  }
}
