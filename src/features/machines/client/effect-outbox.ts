/** The effects that commands have emitted, until they are jobs of a queue (effect-relay.ts). It is replicated. */
import { encodeRowLines } from "./row-lines.ts";

/** For each name, so that an effect whose queue is full holds up no other. Replicated. */
export const OUTBOX_EFFECTS_MAX = 100_000;
/** The total length of their payloads. Replicated. */
export const OUTBOX_CHARACTERS_MAX: number = 32 << 20;

/**
 * IDs rise. `revision` is that of the command, and `payload` is in the form of encodeData(). Handlers get the UUID, because
 * another system would take the effects of two machines with the same ID for duplicates.
 */
export type EffectRow = readonly [id: number, revision: number, payload: string, uuid: string];

/** In a snapshot. It starts the effects of one name anew, or appends to them. */
export type EffectLine = { readonly effect: string } & ({ readonly relayedId: number } | { readonly rows: readonly EffectRow[] });

export interface EffectBacklog {
  rows: EffectRow[];
  characters: number;
  /** The last effect that has become a job, or 0. */
  relayedId: number;
}

const createBacklog = (relayedId = 0): EffectBacklog => ({ rows: [], characters: 0, relayedId });

export class EffectOutbox {
  readonly byName: Map<string, EffectBacklog> = new Map();

  get size(): number {
    return this.byName.values().reduce((sum, { rows }) => sum + rows.length, 0);
  }

  add(name: string, row: EffectRow): void {
    const backlog = this.byName.getOrInsertComputed(name, () => createBacklog());
    backlog.rows.push(row);
    backlog.characters += row[2].length;
  }

  onRelayed(name: string, throughId: number): void {
    const backlog = this.byName.getOrInsertComputed(name, () => createBacklog());
    const kept = backlog.rows.findIndex(([id]) => id > throughId);
    for (const [, , payload] of backlog.rows.splice(0, kept < 0 ? backlog.rows.length : kept))
      backlog.characters -= payload.length;
    backlog.relayedId = throughId;
  }

  /** The outbox is nearly always empty, so a delta has all of it too. */
  capture(): Iterable<string> {
    return encodeLines([...this.byName].map(([name, backlog]) => [name, { ...backlog, rows: backlog.rows.slice() }]));
  }

  load(line: EffectLine): void {
    if ("rows" in line) for (const row of line.rows) this.add(line.effect, row);
    else this.byName.set(line.effect, createBacklog(line.relayedId));
  }
}

function* encodeLines(backlogs: readonly (readonly [string, EffectBacklog])[]): Generator<string, void> {
  for (const [effect, { rows, relayedId }] of backlogs) {
    yield `${JSON.stringify({ effect, relayedId })}\n`;
    yield* encodeRowLines(
      rows,
      ([, , payload]) => payload.length,
      (part) => ({ effect, rows: part }),
    );
  }
}
