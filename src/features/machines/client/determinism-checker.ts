/**
 * Finds the commands that are not deterministic. It replaces no global. Instead a replica runs a command twice, with a tick of
 * the clock in between, and compares what the runs did. That would miss a command that only compares the clock with something,
 * so the caller also looks for the usual calls in the command's source.
 */
import { invalidArgument, type EngineError } from "../../../errors.ts";
import { awaitClockTick } from "../../../host/time/clock.ts";

/** A command is run twice at its first calls, and then at one call in each interval. Replicated. */
const FIRST_CALLS = 16;
const SAMPLE_INTERVAL = 16_384;
/** A first call counts once more for each so many objects that it reaches, so a long loop runs twice only once. Replicated. */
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

/** Decides which calls are run twice. Snapshots keep its counts, so that all processes, and a replay, reject the same calls. */
export class DeterminismChecker {
  /** The successful calls of each command, since it was last found out. */
  readonly calls: Map<string, number>;
  readonly #checksEveryCall: boolean;

  constructor(calls: Iterable<readonly [string, number]>, checksEveryCall: boolean) {
    this.calls = new Map(calls);
    this.#checksEveryCall = checksEveryCall;
  }

  isDue(name: string): boolean {
    return this.#checksEveryCall || this.#isSampled(name);
  }

  /** Waiting takes up to a millisecond, which would make a test of many commands slow. */
  waitBetweenRuns(name: string): void {
    if (this.#isSampled(name)) awaitClockTick();
  }

  #isSampled(name: string): boolean {
    const calls = this.calls.get(name) ?? 0;
    return calls < FIRST_CALLS || calls % SAMPLE_INTERVAL === 0;
  }

  onPassed(name: string, reachedObjects: number): void {
    const calls = (this.calls.get(name) ?? 0) + 1;
    const extra = Math.floor(reachedObjects / OBJECTS_PER_CALL);
    this.calls.set(name, calls < FIRST_CALLS ? Math.min(FIRST_CALLS, calls + extra) : calls);
  }

  onFailed(name: string): void {
    this.calls.delete(name);
  }
}
