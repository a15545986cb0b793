/** The soak's state machine, which counts the commands of each process, and its checker. */
import { defineMachine, type DefinedMachine } from "d-engine";

type State = { counts: Map<string, number>; total: number };
type Commands = { add(state: State, sender: string): Pick<Tally, "count" | "total"> };

export const TALLY_MACHINE: DefinedMachine<State, Commands, {}> = defineMachine({
  name: "tally",
  initial: { counts: new Map<string, number>(), total: 0 },
  commands: {
    add(state, sender: string) {
      const count = (state.counts.get(sender) ?? 0) + 1;
      state.counts.set(sender, count);
      return { count, total: ++state.total };
    },
  },
});

/** The result of a sender's command. `serial` counts the commands that it has sent, from 1. */
export interface Tally {
  readonly sender: string;
  readonly serial: number;
  readonly count: number;
  readonly total: number;
}

/** `tallies` are in the order in which they were acknowledged. `totals` has the final total of each copy of the machine. */
export function* checkTallies(tallies: readonly Tally[], totals: Readonly<Record<string, number>>): Generator<string> {
  const lastCounts = new Map<string, number>();
  const seenTotals = new Set<number>();
  let maxTotal = 0;
  for (const { sender, serial, count, total } of tallies) {
    if (count > serial) yield `the machine applied ${count} of the first ${serial} commands of ${sender}`;
    if (count <= (lastCounts.get(sender) ?? 0)) yield `the machine lost a command of ${sender} before its command ${serial}`;
    if (seenTotals.has(total)) yield `two commands were applied at position ${total}`;
    lastCounts.set(sender, count);
    seenTotals.add(total);
    maxTotal = Math.max(maxTotal, total);
  }
  if (new Set(Object.values(totals)).size > 1) yield `the copies of the machine differ: ${JSON.stringify(totals)}`;
  for (const [copy, total] of Object.entries(totals))
    if (!(total >= maxTotal)) yield `${copy} has ${total} commands, but ${maxTotal} were acknowledged`;
}
