import assert from "node:assert/strict";
import { test } from "node:test";
import { Option } from "commander";
import { closestMatch } from "../host/closest-match.ts";
import { EXIT, ExitError } from "./exit.ts";
import { parseInteger, choiceOption, defineCommand, type CliCommand } from "./command.ts";

const SPEC = defineCommand("thing do <key> [end]")
  .option("-p, --prefix")
  .option("-l, --limit <n>", "At most", parseInteger)
  .option("--tag <tag>")
  .addOption(choiceOption("--order <order>", "Which way", ["up", "down"]))
  .addOption(new Option("--secret").hideHelp());
const RUN = defineCommand("run <name> [command...]").option("--ttl <n>", "Seconds", parseInteger);

const assertRejected = (args: readonly string[], message: RegExp, spec: CliCommand = SPEC): void =>
  assert.throws(
    () => spec.parseLine(args).line,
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
    const line = SPEC.parseLine(args).line;
    assert.deepEqual(
      [line.positional("key"), line.positional("end"), line.number("limit"), line.flag("prefix")],
      ["a", "b", 5, true],
      args.join(" "),
    );
  }
});

test("a flag with the value false is present but not set", () => {
  const line = SPEC.parseLine(["a", "--prefix=false"]).line;
  assert.deepEqual([line.flag("prefix"), line.has("prefix"), line.has("limit")], [false, true, false]);
  assert.equal(SPEC.parseLine(["a", "--prefix=T"]).line.flag("prefix"), true);
  assertRejected(["a", "--prefix=maybe"], /--prefix takes no value/);
});

test("the last value wins, may look like an option, and is forgotten by the next parse", () => {
  const { line } = SPEC.parseLine(["a", "--prefix=false", "-p", "--tag=y", "--tag", "-prefix=false"]);
  assert.equal(SPEC.parseLine(["a"]).line.has("prefix"), false);
  assert.deepEqual([line.text("tag"), line.flag("prefix")], ["-prefix=false", true]);
});

test("everything after --, a lone - and negative numbers are positional arguments", () => {
  const line = SPEC.parseLine(["--", "--prefix", "-l"]).line;
  assert.deepEqual([line.positional("key"), line.positional("end"), line.flag("prefix")], ["--prefix", "-l", false]);
  assert.equal(SPEC.parseLine(["-"]).line.positional("key"), "-");
  assert.equal(SPEC.parseLine(["-5"]).line.positional("key"), "-5");
});

test("an enum value can be uppercase", () => {
  assert.equal(SPEC.parseLine(["a", "--order", "DOWN"]).line.text("order"), "down");
});

test("an invalid command line is rejected with a suggestion of a similar option", () => {
  assertRejected(["a", "--prefx=secret"], /unknown option '--prefx' \(Did you mean --prefix\?/);
  assertRejected(["a", "--secrt"], /unknown option '--secrt'$/);
  assertRejected(["a", "-x"], /unknown option '-x'/);
  assertRejected(["a", "--limit"], /--limit.* argument missing/);
  assertRejected(["a", "--limit", "ten"], /--limit.*'ten'.* must be an integer/);
  assertRejected(["a", "--limit", "99999999999999999999"], /too large/);
  assertRejected(["a", "--order", "left"], /--order.*'left'.* up, down/);
  assertRejected([], /missing required argument 'key'/);
  assertRejected(["a", "b", "secret\nvalue"], /too many arguments\. Expected \d arguments? but got 3\.$/);
  assertRejected(["a\uFFFD"], /is not valid UTF-8/);
});

test("a child command keeps its own options, with or without --", () => {
  const line = RUN.parseLine(["--ttl", "3", "n", "ls", "-l", "--ttl", "x"]).line;
  assert.deepEqual([line.number("ttl"), line.positional("name"), line.rest], [3, "n", ["ls", "-l", "--ttl", "x"]]);
  assert.deepEqual(RUN.parseLine(["n", "--ttl", "3", "--", "ls", "--", "-l"]).line.rest, ["ls", "--", "-l"]);
  assert.deepEqual(RUN.parseLine(["n"]).line.rest, []);
  assertRejected(["--", "ls"], /missing required argument 'name'/, RUN);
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
