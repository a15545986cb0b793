// A node:test reporter that emits one JSON line per event, for test-file.ts.
import type { TestEvent } from "node:test/reporters";
import { inspect } from "node:util";

/** `source` is the file within a group, and `topLevel` the enclosing top-level test, which alone can be selected by name. */
export type ReportedEvent = { readonly source?: string | undefined; readonly topLevel?: string | undefined } & (
  | { readonly kind: "started" | "passed"; readonly name: string }
  | { readonly kind: "failed"; readonly name: string; readonly error: string }
  | { readonly kind: "skipped"; readonly name: string; readonly reason: string }
  | { readonly kind: "note"; readonly text: string }
  | { readonly kind: "finished" }
);

/** Distinguishes events from anything else that a test writes to stdout. */
export const MARKER = "\u001E";

/** The totals that node:test appends, such as "pass 12". */
const SUMMARY_LINE = /^\w+ [\d.]+$/;

/** Returns undefined for an event that the runner does not need. */
function translate({ type, data }: TestEvent, topLevel: string | undefined): ReportedEvent | undefined {
  if (type === "test:dequeue") return { kind: "started", name: data.name };
  if (type === "test:diagnostic" && !SUMMARY_LINE.test(data.message)) return { kind: "note", text: data.message };
  if (type === "test:pass") {
    const { name, details, skip = data.todo } = data;
    if (topLevel === undefined) return { kind: "failed", name, error: "The file has no test." };
    if (skip === true)
      return { kind: "failed", name, topLevel, error: "The test was skipped without a reason. Set `skip` to a string." };
    if (skip !== undefined) return { kind: "skipped", name, reason: String(skip) };
    return details.type === "suite" ? undefined : { kind: "passed", name };
  }
  if (type !== "test:fail") return undefined;
  const error: Error & { readonly code?: string; readonly failureType?: string } = data.details.error;
  if (error.failureType === "subtestsFailed") return undefined;
  // The test's own error, without the wrapper that node:test adds.
  return {
    kind: "failed",
    name: data.name,
    topLevel,
    error: inspect(error.code === "ERR_TEST_FAILURE" ? (error.cause ?? error) : error),
  };
}

export default async function* report(events: AsyncIterable<TestEvent>): AsyncGenerator<string> {
  /** In a group, the outermost suites are the files. */
  const topLevelNesting = process.argv[1]!.endsWith("test-group.ts") ? 1 : 0;
  let source: string | undefined;
  let topLevel: string | undefined;
  for await (const event of events) {
    const { type, data } = event;
    if (type === "test:start" && data.nesting < topLevelNesting) [source, topLevel] = [data.name, undefined];
    else if (type === "test:start" && data.nesting === topLevelNesting) topLevel = data.name;
    const reported = translate(event, topLevel);
    if (reported !== undefined) yield `${MARKER}${JSON.stringify({ ...reported, source })}\n`;
  }
  // Not reached if the process exits in the middle of its tests.
  yield `${MARKER}${JSON.stringify({ kind: "finished" })}\n`;
}
