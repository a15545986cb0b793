/** Tests the CLI help: every way of requesting help must show it. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { ETCD_VERSION } from "../server/grpc/versions.ts";
import { EXIT } from "./exit.ts";
import { VERSION } from "../version.ts";
import { program } from "./program.ts";
import { run } from "./test/run-cli.ts";
import { repoPath } from "../../test/support/paths.ts";
import { leafCommands } from "./commands/completion.ts";

const commands = leafCommands(program);

test("etcdctl's names select our commands, and no command has a synonym of our verbs", () => {
  const lines = ["del a", "lease timetolive 1", "user passwd ann", "compaction 5"];
  const paths = lines.map((line) => program.parseLine(line.split(" ")).command.path);
  assert.deepEqual(paths, ["delete", "lease get", "user change-password", "compact"]);
  assert.equal(commands.flatMap((command) => command.aliases()).length, lines.length);
  for (const command of commands) assert.doesNotMatch(command.name(), /^(?:del|rm|drop|purge|flush|ls|keys|show|info)\b/);
});

test("no help line is too long, and every command has a description", () => {
  for (const command of commands) {
    assert.match(command.description(), /^.+\.(?:\n|$)/, command.path);
    for (const line of command.helpInformation().split("\n")) assert.ok(line.length <= 170, `${command.path}: ${line}`);
  }
});

test("help is printed for --help or -h in any position, for help COMMAND, and for a command group", async () => {
  const put = commands.find(({ path }) => path === "put")!.helpInformation();
  for (const args of [
    ["put", "--help"],
    ["put", "-h"],
    ["put", "a", "--help"],
    ["help", "put"],
  ])
    assert.deepEqual(await run(args).then(({ code, stdout }) => [code, stdout]), [EXIT.ok, put], args.join(" "));
  for (const args of [["--help"], ["-h"], ["help"]]) assert.equal((await run(args)).stdout, program.helpInformation());
  assert.match((await run(["help", "lease"])).stdout, /grant[^]*revoke/);
  assert.match((await run(["help", "lease", "grant"])).stdout, /^Usage: d-engine lease grant/);
  const childOption = await run(["lock", "--endpoints", "127.0.0.1:1", "n", "--", "x", "--help"]);
  assert.equal(childOption.code, EXIT.unavailable, "an option after -- belongs to the child command");
});

test("a missing or unknown command prints nothing to stdout, and the error suggests a similar one", async () => {
  assert.deepEqual(await run([]).then(({ code, stdout }) => [code, stdout]), [EXIT.usage, ""]);
  for (const [args, message] of [
    [["pot"], /unknown command 'pot' \(Did you mean put\?/],
    [["help", "pot"], /Commands:/],
    [["lease"], /grant[^]*revoke/],
    [["lease", "grunt"], /Did you mean grant\?/],
    [["put", "a", "b", "--leese", "1"], /'--leese' \(Did you mean --lease\?\)\nrun d-engine put --help for usage/],
    [["put", "a", "-b"], /put arguments that start with - after --/],
    [["put", "a", "b", "-w", "json"], /unknown option '-w'; use --output instead/],
    [["--endpoints", "a:1", "version"], /unknown option '--endpoints'/],
    [["get"], /missing argument KEY; use --all to match every key/],
  ] as const) {
    const { code, stdout, stderr } = await run(args);
    assert.deepEqual([code, stdout], [EXIT.usage, ""], args.join(" "));
    assert.match(stderr, message);
  }
});

test("version prints the package version and the etcd API version", async () => {
  const manifest = JSON.parse(readFileSync(repoPath("package.json"), "utf8")) as {
    readonly version: string;
  };
  assert.equal(VERSION, manifest.version);
  const text = `etcd Version: ${ETCD_VERSION}\nd-engine: ${manifest.version}\nNode: ${process.version}\n`;
  assert.equal((await run(["version"])).stdout, text);
  for (const flag of ["--version", "-v"]) assert.equal((await run([flag])).stdout, text);
  assert.deepEqual(JSON.parse((await run(["version", "--output", "json"])).stdout), {
    version: manifest.version,
    etcd: ETCD_VERSION,
    node: process.version,
  });
  const [major = 0, minor = 0] = ETCD_VERSION.split(".").map(Number);
  assert.ok(major > 3 || (major === 3 && minor >= 6));
});
