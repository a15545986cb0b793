/**
 * Names the command that is not deterministic, in a test cluster. It replaces no global. Instead it runs the command twice,
 * and compares what the runs did. That would miss a command that only compares the clock with something, so it also
 * looks for the usual calls in the command's source.
 */
import { invalidArgument } from "../../../errors.ts";

/** Waiting for the clock takes up to a millisecond, which would make a test of many commands slow. */
const CLOCK_WAITS_PER_COMMAND = 100;
const COMMENTS_AND_STRINGS = /\/\/.*|\/\*[\s\S]*?\*\/|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'/g;
const FORBIDDEN_CALL = /\b(?:Math\.random|Date\.now|performance\.now)(?=\()|\bnew Date\b(?!\(\s*[^\s)])/;
const ADVICE =
  "Use context.sentAt, context.random() and context.randomUUID(), and nothing else from outside the state and the input";

export class DeterminismChecker {
  readonly #machine: string;
  readonly #awaitClockTick: () => void;
  readonly #runs = new Map<object, number>();

  constructor(machine: string, awaitClockTick: () => void) {
    this.#machine = machine;
    this.#awaitClockTick = awaitClockTick;
  }

  /** `rehearse` runs `code` without effect, and describes what it did. Throws INVALID_ARGUMENT. */
  check(subject: string, code: (...parameters: never) => unknown, rehearse: () => string): void {
    const runs = this.#runs.get(code) ?? 0;
    const call = runs === 0 ? FORBIDDEN_CALL.exec(code.toString().replaceAll(COMMENTS_AND_STRINGS, ""))?.[0] : undefined;
    if (call !== undefined) this.#fail(subject, `it calls ${call}()`);
    this.#runs.set(code, runs + 1);
    const first = rehearse();
    if (runs < CLOCK_WAITS_PER_COMMAND) this.#awaitClockTick();
    if (rehearse() !== first) this.#fail(subject, "two runs on the same state differed, as with Math.random() or the clock");
  }

  #fail(subject: string, evidence: string): never {
    throw invalidArgument("definition", `${subject} of machine ${this.#machine} is not deterministic: ${evidence}. ${ADVICE}`);
  }
}
