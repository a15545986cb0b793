/**
 * Every member gives a revision the same timestamp, whether it applied the revision or loaded it from a
 * snapshot. Timestamps never go backwards, and once they have begun, no revision lacks one.
 */
import { CheckFailure } from "../checkers/history.ts";
import type { Invariant, MachineView, MemberView } from "./invariant.ts";

export class Timestamps implements Invariant {
  /** By revision, with 0 for a revision without a timestamp. */
  readonly #times = new Map<number, number>();
  /** The last revision checked, per state machine. */
  readonly #seen = new WeakMap<MachineView, number>();

  onRevision({ name }: MemberView, machine: MachineView): void {
    const from = Math.max(this.#seen.get(machine) ?? 0, machine.compactRevision) + 1;
    for (let revision = from; revision <= machine.revision; revision++) {
      const timeMs = machine.timeOf(revision) ?? 0;
      const [knownMs = timeMs, previousMs = 0] = [this.#times.get(revision), this.#times.get(revision - 1)];
      const fail = (finding: string): never => {
        throw new CheckFailure("timestamps", `${name}: revision ${revision} has timestamp ${timeMs}, but ${finding}`);
      };
      if (timeMs !== knownMs) fail(`it had ${knownMs} before`);
      if (timeMs < previousMs) fail(`its predecessor has ${previousMs}`);
      if (timeMs > 0 && !(machine.revisionAt(timeMs)! >= revision)) fail("that time resolves to an earlier revision");
      this.#times.set(revision, timeMs);
    }
    this.#seen.set(machine, machine.revision);
  }
}
