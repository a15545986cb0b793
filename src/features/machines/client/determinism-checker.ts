/**
 * Finds the commands that are not deterministic. It replaces no global. Instead a replica runs a command twice, with a tick of
 * the clock in between, and compares what the runs did. That would miss a command that only compares the clock with something,
 * so the caller also looks for the usual calls in the command's source.
 */
import { invalidArgument, type EngineError } from "../../../errors.ts";
import type { CommandCalls } from "../format.ts";
import { MACHINE_RERUN_INTERVAL_MS } from "../limits.ts";
import { awaitClockTick } from "../../../host/time/clock.ts";

/** A command is run twice at its first calls, and then at one call in each interval. Replicated. */
const FIRST_CALLS = 16;
const SAMPLE_INTERVAL = 16_384;
/** A checked call counts once more for each so many objects that it reaches, so a long loop seldom runs twice. Replicated. */
const OBJECTS_PER_CALL = 256;
const COMMENTS_AND_STRINGS = /\/\/.*|\/\*[\s\S]*?\*\/|"(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|`(?:\\[\s\S]|[^`\\])*`/g;
const PLACEHOLDERS = /(?<=\$\{)[^}]*/g;
const FORBIDDEN_FUNCTIONS =
  /Math\.random|(?:Date|performance)\.now|crypto\.(?:random\w+|getRandomValues)|process\.hrtime(?:\.bigint)?|Temporal\.Now\.\w+/;
const FORBIDDEN_CALL = new RegExp(String.raw`(?<![\w$])(?:${FORBIDDEN_FUNCTIONS.source})(?=\()|\bnew Date\b(?!\(\s*[^\s)])`);
const ADVICE =
  "Use context.sentAt, context.random() and context.randomUUID(), and nothing else from outside the state and the input";

/** Returns the name of a function that the source calls, and that reads the clock or a random source. */
export function findForbiddenCall(code: (...parameters: never) => unknown): string | undefined {
  return FORBIDDEN_CALL.exec(stripText(code.toString()))?.[0];
}

/** A string leaves its quotes, because it may be the argument of `new Date()`, and a template also the code in it. */
function stripText(source: string): string {
  return source.replaceAll(COMMENTS_AND_STRINGS, (text) => {
    if (text.startsWith("/")) return "";
    const placeholders = text.startsWith("`") ? text.match(PLACEHOLDERS) : null;
    return `""${placeholders?.map(stripText).join(";") ?? ""}`;
  });
}

export function nondeterminismError(machine: string, subject: string, forbiddenCall?: string): EngineError {
  const evidence =
    forbiddenCall === undefined
      ? "two runs on the same state differed, as with Math.random() or the clock"
      : `it calls ${forbiddenCall}()`;
  return invalidArgument("definition", `${subject} of machine ${machine} is not deterministic: ${evidence}. ${ADVICE}`);
}

const createCounts = (): { calls: number; dueAtMs: number } => ({ calls: 0, dueAtMs: 0 });

/** Decides which calls are run twice. Snapshots keep its counts, so that all processes, and a replay, reject the same calls. */
export class DeterminismChecker {
  /** For each command, its successful calls since it was last found out, and when its next check is due. */
  readonly #commands = new Map<string, { calls: number; dueAtMs: number }>();
  readonly #checksEveryCall: boolean;

  constructor(counts: readonly CommandCalls[], checksEveryCall: boolean) {
    for (const [name, calls, dueAtMs] of counts) this.#commands.set(name, { calls, dueAtMs });
    this.#checksEveryCall = checksEveryCall;
  }

  get counts(): CommandCalls[] {
    return [...this.#commands].map(([name, { calls, dueAtMs }]) => [name, calls, dueAtMs]);
  }

  isDue(name: string, clockMs: number): boolean {
    return this.#checksEveryCall || this.#isSampled(name, clockMs);
  }

  /** Waiting takes up to a millisecond, which would make a test of many commands slow. */
  waitBetweenRuns(name: string, clockMs: number): void {
    if (this.#isSampled(name, clockMs)) awaitClockTick();
  }

  #isSampled(name: string, clockMs: number): boolean {
    const command = this.#commands.get(name);
    return (
      command === undefined || command.calls < FIRST_CALLS || command.calls % SAMPLE_INTERVAL === 0 || command.dueAtMs <= clockMs
    );
  }

  onPassed(name: string, reachedObjects: number, clockMs: number): void {
    const command = this.#commands.getOrInsertComputed(name, createCounts);
    const weight = 1 + Math.floor(reachedObjects / OBJECTS_PER_CALL);
    if (command.dueAtMs <= clockMs) command.dueAtMs = clockMs + weight * MACHINE_RERUN_INTERVAL_MS;
    command.calls = command.calls < FIRST_CALLS ? Math.min(FIRST_CALLS, command.calls + weight) : command.calls + 1;
  }

  /** Starts anew, for other code. */
  clear(): void {
    this.#commands.clear();
  }

  onFailed(name: string): void {
    this.#commands.delete(name);
  }
}
