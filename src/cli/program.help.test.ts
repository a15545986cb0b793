/** Tests the CLI help: docs/cli.md is generated from it, and every way of requesting help must show it. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { ETCD_VERSION } from "../server/grpc/versions.ts";
import { SETTINGS } from "./config/settings.ts";
import { EXIT } from "./exit.ts";
import { VERSION } from "../version.ts";
import { program } from "./program.ts";
import { assertGolden } from "./test/golden.ts";
import { run } from "./test/run-cli.ts";
import { repoPath } from "../../test/support/paths.ts";
import { leafCommands } from "./commands/completion.ts";
import type { CliCommand } from "./command.ts";

const block = (text: string): string => `\`\`\`text\n${text.trimEnd()}\n\`\`\`\n`;

const code = (names: readonly string[]): string => names.map((name) => `\`${name}\``).join(", ");

/** Returns the ignored settings, one row per reason. */
function ignoredRows(): string {
  const reasons = new Map<string, string[]>();
  for (const { name, ignoredReason, isStrict } of SETTINGS)
    if (ignoredReason !== undefined && isStrict !== true)
      reasons.set(ignoredReason, [...(reasons.get(ignoredReason) ?? []), name]);
  return [...reasons].map(([without, names]) => `| ${code(names)} | ${without} |\n`).join("");
}

function rejectedRows(): string {
  const strict = SETTINGS.filter(({ isStrict }) => isStrict === true);
  return strict
    .map(
      ({ name, equivalentValues, ignoredReason = "" }) =>
        `| \`${name}\` | ${equivalentValues === undefined ? "" : code(equivalentValues)} | ${ignoredReason} |\n`,
    )
    .join("");
}

function aliasRows(): string {
  return SETTINGS.flatMap(({ name, aliases }) => (aliases === undefined ? [] : [`| ${code(aliases)} | \`${name}\` |\n`])).join(
    "",
  );
}

/** Returns a command's help, with a link in place of the options that all client commands share. */
function section(command: CliCommand): string {
  const help = command.helpInformation().replace(/^ {2}-h, --help.*\n/m, "");
  if (command.path.startsWith("config "))
    return `${block(help.split("Options:")[0]!)}\nAccepts \`--output\` and the options of [serve](#serve).\n`;
  const [own = "", shared] = help.split("Client options:");
  if (shared === undefined) return block(own);
  const rest = own.replace(/^ {2}-o, --output .*"text", "json"\)\n/m, "");
  const accepts = `Accepts ${rest === own ? "" : "`--output` and "}the [client options](#client-options).`;
  return `${block(rest.replace(/Options:\s*$/, ""))}\n${accepts}\n`;
}

const commands = leafCommands(program);

const commandAliases = (): string[] =>
  commands.flatMap((command) => command.aliases().map((alias) => `\`${alias}\` for \`${command.path}\``));

function page(): string {
  return `# The \`d-engine\` CLI

\`d-engine\` runs a server and is also a client for a running one. This page is generated from the CLI help, which is also available with
\`d-engine COMMAND --help\`.

**Output.** Results go to standard output, and everything else to standard error. Text is printed verbatim, and binary data as hexadecimal with a \`0x\`
prefix. On a terminal, control characters are escaped. With \`--output json\` (\`-o\`, \`D_ENGINE_OUTPUT\`), each result is one line of JSON, in which text is a string and binary
data is \`{"base64": "..."}\`.

**Pages.** A listing that accepts \`--cursor\` prints up to \`--limit\` entries. If there are more, it prints the next cursor to standard error, and as
\`cursor\` in JSON.

**Verbs.** \`get\` shows one item, and \`list\` many. \`delete\` deletes an item, \`clear\` all items, and \`destroy\` a whole queue. \`remove\` takes
something out of a queue, a distribution or the cluster. These names of etcdctl also work: ${commandAliases().join(", ")}.

**Input.** Keys on the command line are UTF-8. Values read from standard input may contain arbitrary bytes. \`get --raw\` writes them unmodified.

| exit status | meaning |
| --- | --- |
| 0 | Success. |
| 1 | Negative result: the key or lease does not exist, a comparison failed, or the wait for a lock was abandoned. |
| 2 | Invalid command line or configuration. |
| 3 | No server was reachable, or none responded in time. Nothing was changed. |
| 4 | The server rejected the request, or a lock was lost. |
| 5 | Unknown outcome: the connection closed before the response arrived. The request may have been applied. |

\`lock NAME COMMAND...\` exits with the status of its command.

Client commands also work with etcd, and [authenticate](auth.md#from-the-cli) if auth is enabled. Global options may precede the command. A command line that starts with a server
flag runs \`serve\`, for compatibility with the \`etcd\` binary.

${block(program.helpInformation().replace(/Options:[^]*(?=Commands:)/, ""))}
## Client options

${block(/(?<=Client options:\n)[^]*(?=Commands:)/.exec(program.helpInformation())![0])}
${commands.map((command) => `## ${command.path}\n\n${section(command)}`).join("\n")}
## etcd's settings

\`serve\` recognizes every flag of etcd 3.4 to 3.7, including its environment variable and configuration file key. Most etcd command lines work
unchanged. Those that require an unsupported feature, such as \`--enable-v2\`, are rejected: the last table lists these flags, and
\`docs/compatibility.md\` in the repository has the other differences. A variable that etcd 3.7 ignores, such as \`ETCD_ENABLE_V2\`,
at most causes a warning. Settings that etcd lacks have only a \`D_ENGINE_\` variable. The flags that take effect are listed under [serve](#serve). Some have a different name:

| etcd | d-engine |
| --- | --- |
${aliasRows()}
These settings are accepted but ignored. The server logs them at startup:

| settings | why they are ignored |
| --- | --- |
${ignoredRows()}
These settings are rejected unless they are empty or have a value in the second column, because ignoring them would be misleading:

| setting | accepted | why other values are rejected |
| --- | --- | --- |
${rejectedRows()}`;
}

test("docs/cli.md matches the CLI help", () => assertGolden("docs/cli.md", page()));

test("etcdctl's names select our commands, and no command has a synonym of our verbs", () => {
  const lines = ["del a", "lease timetolive 1", "user passwd ann", "compaction 5"];
  const paths = lines.map((line) => program.parseLine(line.split(" ")).command.path);
  assert.deepEqual(paths, ["delete", "lease get", "user change-password", "compact"]);
  assert.equal(commandAliases().length, lines.length);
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
