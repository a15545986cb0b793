import assert from "node:assert/strict";
import { test } from "node:test";
import { closestMatch } from "../host/closest-match.ts";
import { formatHelp, parseCommandLine, type CommandSpec } from "./command-line.ts";
import { EXIT, ExitError } from "./exit.ts";

const SPEC: CommandSpec = {
  name: "thing do",
  summary: "Does the thing.",
  positionals: [{ name: "key" }, { name: "end", optional: true }],
  options: [
    { name: "prefix", short: "p", kind: "flag", help: "All" },
    { name: "limit", short: "l", kind: "number", help: "At most" },
    { name: "order", kind: "text", choices: ["up", "down"], help: "Which way" },
    { name: "tag", kind: "list", help: "Any number of times" },
    { name: "secret", kind: "flag", help: "Unseen", hidden: true },
  ],
};
const RUN: CommandSpec = {
  name: "run",
  summary: "Runs.",
  positionals: [{ name: "name" }, { name: "command", optional: true, rest: "command" }],
  options: [{ name: "ttl", kind: "number", help: "Seconds" }],
};

const assertRejected = (args: readonly string[], message: RegExp, spec: CommandSpec = SPEC): void =>
  assert.throws(
    () => parseCommandLine(spec, args),
    (error: unknown) => {
      assert.ok(error instanceof ExitError && error.code === EXIT.usage, String(error));
      assert.match(error.message, message);
      return true;
    },
  );

test("options can appear anywhere, with = or a space, in short or long form, with one or two dashes", () => {
  for (const args of [
    ["--limit", "5", "a", "-p", "b"],
    ["a", "--limit=5", "b", "--prefix"],
    ["-l5", "a", "b", "-prefix=true"],
    ["-l", "5", "a", "b", "-prefix"],
  ]) {
    const line = parseCommandLine(SPEC, args);
    assert.deepEqual(
      [line.positional("key"), line.positional("end"), line.number("limit"), line.flag("prefix")],
      ["a", "b", 5, true],
      args.join(" "),
    );
  }
});

test("a flag with the value false is present but not set", () => {
  const line = parseCommandLine(SPEC, ["a", "--prefix=false"]);
  assert.deepEqual([line.flag("prefix"), line.has("prefix"), line.has("limit")], [false, true, false]);
  assert.equal(parseCommandLine(SPEC, ["a", "--prefix=T"]).flag("prefix"), true);
  assertRejected(["a", "--prefix=maybe"], /--prefix takes no value/);
});

test("a repeated list option accumulates, and for other options the last value wins", () => {
  const line = parseCommandLine(SPEC, ["a", "--tag", "x", "--tag=y", "--order", "up", "--order", "down"]);
  assert.deepEqual([line.list("tag"), line.text("order")], [["x", "y"], "down"]);
});

test("everything after --, a lone - and negative numbers are positional arguments", () => {
  const line = parseCommandLine(SPEC, ["--", "--prefix", "-l"]);
  assert.deepEqual([line.positional("key"), line.positional("end"), line.flag("prefix")], ["--prefix", "-l", false]);
  assert.equal(parseCommandLine(SPEC, ["-"]).positional("key"), "-");
  assert.equal(parseCommandLine(SPEC, ["-5"]).positional("key"), "-5");
});

test("an enum value can be uppercase", () => {
  assert.equal(parseCommandLine(SPEC, ["a", "--order", "DOWN"]).text("order"), "down");
});

test("an invalid command line is rejected with a suggestion of a similar option", () => {
  assertRejected(["a", "--prefx"], /unknown option --prefx; did you mean --prefix\?/);
  assertRejected(["a", "--secrt"], /unknown option --secrt; put arguments that start with - after --$/);
  assertRejected(["a", "-x"], /unknown option -x/);
  assertRejected(["a", "--limit"], /--limit requires a value/);
  assertRejected(["a", "--limit", "ten"], /--limit requires an integer, not "ten"/);
  assertRejected(["a", "--limit", "99999999999999999999"], /too large/);
  assertRejected(["a", "--order", "left"], /--order must be one of up, down, not "left"/);
  assertRejected([], /missing argument KEY/);
  assertRejected(["a", "b", "c"], /unexpected argument "c"/);
  assertRejected(["a\uFFFD"], /is not valid UTF-8/);
});

test("a child command keeps its own options, with or without --", () => {
  const line = parseCommandLine(RUN, ["--ttl", "3", "n", "ls", "-l", "--ttl", "x"]);
  assert.deepEqual([line.number("ttl"), line.positional("name"), line.rest], [3, "n", ["ls", "-l", "--ttl", "x"]]);
  assert.deepEqual(parseCommandLine(RUN, ["n", "--ttl", "3", "--", "ls", "--", "-l"]).rest, ["ls", "--", "-l"]);
  assert.deepEqual(parseCommandLine(RUN, ["n"]).rest, []);
  assertRejected(["--", "ls"], /missing argument NAME/, RUN);
});

test("nearest() returns a similar name, if there is one", () => {
  const known = ["put", "prefix", "print-value-only"];
  assert.equal(closestMatch("pot", known), "put");
  assert.equal(closestMatch("prefxi", known), "prefix");
  assert.equal(closestMatch("print-value", known), "print-value-only");
  assert.equal(closestMatch("print-va", known), undefined);
  assert.equal(closestMatch("print-valu-olny", known), "print-value-only");
  assert.equal(closestMatch("zzzzzz", known), undefined);
});

test("help lists every non-hidden option in columns", () => {
  assert.equal(
    formatHelp(SPEC),
    `usage: d-engine thing do KEY [END] [OPTIONS]

Does the thing.

  -p, --prefix         All
  -l, --limit NUMBER   At most
      --order up|down  Which way
      --tag LIST       Any number of times
`,
  );
});
