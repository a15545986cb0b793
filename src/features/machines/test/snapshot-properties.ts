/** Runs generated commands on a tracked state while its bases and deltas are encoded, and loads what they have stored. */
import assert from "node:assert/strict";
import * as fc from "fast-check";
import { ChangeLog, type ChangeMark } from "../client/change-log.ts";
import { GraphDecoder } from "../client/graph-decoder.ts";
import { EncodableState, runSteps } from "../client/encodable-state.ts";
import { createGraphState, fingerprintGraph, GRAPH_OPERATIONS, runGraphStep } from "./graph-commands.ts";
import type { GraphState, GraphStep } from "./graph-commands.ts";

const WIDE_KEYS = 1_100;

export const graphSteps: fc.Arbitrary<GraphStep[]> = fc.array(fc.tuple(fc.nat(GRAPH_OPERATIONS - 1), fc.nat(7), fc.nat(7)), {
  maxLength: 12,
  size: "max",
});

/** Commands before a snapshot, and during it. Either of two processes writes it, and it may be abandoned or loaded. */
interface Round {
  readonly before: GraphStep[];
  readonly during: GraphStep[][];
  readonly writer: number;
  readonly isBase: boolean;
  readonly end: "stored" | "loaded" | "abandoned";
}

const rounds: fc.Arbitrary<Round[]> = fc.array(
  fc.record({
    before: graphSteps,
    during: fc.array(graphSteps, { maxLength: 3 }),
    writer: fc.nat(1),
    isBase: fc.boolean(),
    end: fc.constantFrom("stored", "loaded", "abandoned"),
  }),
  { minLength: 1, maxLength: 4 },
);

interface Process {
  readonly state: EncodableState;
  /** The position of the stored snapshot. */
  stored: ChangeMark | undefined;
}

function startProcess(state: EncodableState, hasStored: boolean): Process {
  state.changes!.maxBytes = Number.POSITIVE_INFINITY;
  return { state, stored: hasStored ? state.changes!.mark() : undefined };
}

/** Returns the hash of the writes. */
function commit({ state }: Process, steps: readonly GraphStep[]): number {
  const journal = state.openJournal();
  for (const step of steps) runGraphStep(journal.wrap(state.root as GraphState), step);
  journal.prepare();
  journal.commit();
  return journal.hash;
}

function load(lines: readonly string[], nextId: number): EncodableState {
  const decoder = new GraphDecoder(true);
  for (const line of lines) decoder.apply(JSON.parse(line) as unknown[]);
  return new EncodableState(decoder.root as object, undefined, new ChangeLog(nextId));
}

export const snapshotsRestoreTheState: fc.Property<[Round[]]> = fc.property(rounds, (list) => {
  const model = createGraphState(WIDE_KEYS);
  const processes = [0, 1].map(() => startProcess(runSteps(EncodableState.track(() => model)), false));
  let stored: string[] = [];
  const run = (steps: readonly GraphStep[]): void => {
    for (const step of steps) runGraphStep(model, step);
    assert.equal(new Set(processes.map((each) => commit(each, steps))).size, 1, "the hashes of the writes differ");
  };
  for (const { before, during, writer, isBase, end } of list) {
    run(before);
    const expected = fingerprintGraph(model);
    const marks = processes.map(({ state }) => state.changes!.mark());
    const { state } = processes[writer]!;
    const since = isBase ? undefined : processes[writer]!.stored;
    const lines = since === undefined ? [] : [...stored];
    const source = Iterator.from(state.changes!.capture(state.root, since));
    for (const steps of during) {
      run(steps);
      const line = source.next().value as string | undefined;
      if (line !== undefined) lines.push(line);
    }
    if (end !== "abandoned") lines.push(...source);
    state.changes!.release();
    if (end === "abandoned") continue;
    stored = lines;
    for (const [at, each] of processes.entries()) each.state.changes!.trim((each.stored = marks[at]!));
    const loaded = startProcess(load(stored, marks[0]!.nextId), true);
    assert.equal(fingerprintGraph(loaded.state.root), expected, "the snapshot differs from the state at its position");
    for (const steps of during) commit(loaded, steps);
    if (end === "loaded") processes[1 - writer] = loaded;
  }
  for (const { state } of processes) assert.equal(fingerprintGraph(state.root), fingerprintGraph(model), "the state differs");
});

/** For the mutants. */
export const SCENARIOS: Readonly<Record<string, (seed: number) => Promise<void>>> = {
  async snapshots(seed) {
    try {
      await fc.assert(snapshotsRestoreTheState, { seed, numRuns: 100, endOnFailure: true });
    } catch (error) {
      throw (error as Error).cause;
    }
  },
};
