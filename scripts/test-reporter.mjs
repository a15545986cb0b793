// A node:test reporter that emits one JSON line per event, for scripts/test.mjs.
import { inspect } from "node:util";

/** Distinguishes events from anything else that a test writes to stdout. */
export const MARKER = "\u001E";

/** The totals that node:test appends, such as "pass 12". */
const SUMMARY_LINE = /^\w+ [\d.]+$/;

/** Returns the test's own error, without the wrapper that node:test adds. */
const describe = (error) => inspect(error?.code === "ERR_TEST_FAILURE" ? (error.cause ?? error) : error);

export default async function* report(events) {
  /** The enclosing top-level test. Only top-level tests can be selected by name. */
  let topLevel;
  /** In a group, the outermost suites are the files. */
  const isGroup = process.argv[1].endsWith("test-group.mjs");
  let source;
  for await (const { type, data } of events) {
    const { name, details, skip = data.todo } = data;
    let event;
    const nesting = data.nesting - (isGroup ? 1 : 0);
    if (type === "test:start" && nesting < 0) [source, topLevel] = [name, undefined];
    else if (type === "test:start" && nesting === 0) topLevel = name;
    else if (type === "test:pass" && nesting < 0 && topLevel === undefined)
      event = { kind: "failed", name, error: "The file has no test." };
    else if (type === "test:dequeue") event = { kind: "started", name };
    else if (type === "test:diagnostic" && !SUMMARY_LINE.test(data.message)) event = { kind: "note", text: data.message };
    else if (type === "test:pass" && skip === true)
      event = { kind: "failed", name, topLevel, error: "The test was skipped without a reason. Set `skip` to a string." };
    else if (type === "test:pass" && skip !== undefined) event = { kind: "skipped", name, reason: String(skip) };
    else if (type === "test:pass" && details.type !== "suite") event = { kind: "passed", name };
    else if (type === "test:fail" && details.error?.failureType !== "subtestsFailed")
      event = { kind: "failed", name, topLevel, error: describe(details.error) };
    if (event !== undefined) yield `${MARKER}${JSON.stringify({ ...event, source })}\n`;
  }
  // Not reached if the process exits in the middle of its tests.
  yield `${MARKER}${JSON.stringify({ kind: "finished" })}\n`;
}
