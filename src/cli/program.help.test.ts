/** Tests the CLI help: docs/cli.md is generated from it, and every way of requesting help must show it. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { ETCD_VERSION } from "../server/grpc/versions.ts";
import { formatHelp } from "./command-line.ts";
import { commands } from "./commands/index.ts";
import { SETTINGS } from "./config/settings.ts";
import { EXIT } from "./exit.ts";
import { VERSION } from "../version.ts";
import { formatOverview } from "./program.ts";
import { assertGolden } from "./test/golden.ts";
import { run } from "./test/run-cli.ts";
import { repoPath } from "../../test/support/paths.ts";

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

function page(): string {
  return `# The program \`d-engine\`

\`d-engine\` starts a server, and works with the data of a running one. A test makes this page from the help of the program, which you also get with
\`d-engine COMMAND --help\`.

**Output.** Results go to standard output, and everything else to standard error. Text is printed as it is. Bytes that are not text are printed as \`0x\` with hex
digits. On a terminal, control characters are shown but not carried out. With \`--output json\`, each answer is one line of JSON. There text stays text, and other
bytes are \`{"base64": "..."}\`.

**Input.** Keys on the command line are UTF-8. Values may be any bytes if you give them on standard input. \`get --raw\` writes them as they are.

| exit code | meaning |
| --- | --- |
| 0 | It is done. |
| 1 | The answer is no: there is no such key, a comparison did not hold, a lease is gone, or you stopped waiting for a lock. |
| 2 | The command line or the configuration makes no sense. |
| 3 | Nobody answered, or not in time. Nothing was changed. |
| 4 | The server refused it, or a lock was lost. |
| 5 | The connection ended before the answer came. It may have been done. |

\`lock NAME COMMAND...\` ends with the code of its command.

Commands that talk to a server also work with etcd, and [log in](auth.md#from-the-cli) if auth is on. You can write the options that all commands share before the command. If a command line begins with a setting of the
server, \`serve\` runs, as with etcd's own program.

${block(formatOverview())}
${commands.map(({ spec }) => `## ${spec.name}\n\n${block(formatHelp(spec))}`).join("\n")}
## etcd's settings

\`serve\` knows every flag of etcd 3.4 to 3.7, also as an environment variable and as a key of a configuration file. Most command lines that start etcd start
this server too. Those that need a feature it lacks, such as \`--enable-v2\`, are rejected: the last table lists these flags, and
[compatibility.md](compatibility.md#starting-and-logging) the other differences. The flags that do something are listed under [serve](#serve). Some have another name here:

| in etcd | here |
| --- | --- |
${aliasRows()}
These settings are accepted but change nothing. The log says so when the server starts:

| settings | why they change nothing |
| --- | --- |
${ignoredRows()}
These settings are refused, unless they have no value or the value in the second column. If the server accepted them, you would believe that it does what they say:

| setting | accepted | why anything else is refused |
| --- | --- | --- |
${rejectedRows()}`;
}

test("docs/cli.md matches the CLI help", () => assertGolden("docs/cli.md", page()));

test("no help line is too long, and every command has a description", () => {
  for (const { spec } of commands) {
    assert.match(spec.summary, /\.$/, spec.name);
    for (const line of formatHelp(spec).split("\n")) assert.ok(line.length <= 170, `${spec.name}: ${line}`);
    const names = spec.options.map(({ name }) => name);
    assert.deepEqual(names, [...new Set(names)], `${spec.name}: each option has one line`);
    const shorts = spec.options.flatMap(({ short }) => short ?? []);
    assert.deepEqual(shorts, [...new Set(shorts)], spec.name);
  }
});

test("help is printed for --help or -h in any position, for help COMMAND, and for a command group", async () => {
  const put = formatHelp(commands.find(({ spec }) => spec.name === "put")!.spec);
  for (const args of [
    ["put", "--help"],
    ["put", "-h"],
    ["put", "a", "--help"],
    ["help", "put"],
  ])
    assert.deepEqual(await run(args).then(({ code, stdout }) => [code, stdout]), [EXIT.ok, put], args.join(" "));
  for (const args of [["--help"], ["-h"], ["help"]]) assert.equal((await run(args)).stdout, formatOverview());
  assert.match((await run(["help", "lease"])).stdout, /usage: d-engine lease grant[\s\S]*usage: d-engine lease revoke/);
  const childOption = await run(["lock", "--endpoints", "127.0.0.1:1", "n", "--", "x", "--help"]);
  assert.equal(childOption.code, EXIT.unavailable, "an option after -- belongs to the child command");
});

test("a missing or unknown command prints nothing to stdout, and the error suggests a similar one", async () => {
  assert.deepEqual(await run([]).then(({ code, stdout }) => [code, stdout]), [EXIT.usage, ""]);
  for (const [args, message] of [
    [["pot"], /unknown command "pot"; did you mean put\?/],
    [["help", "pot"], /did you mean put\?/],
    [["lease"], /lease requires a subcommand; available: lease grant, lease revoke/],
    [["lease", "--help"], /lease requires a subcommand/],
    [["lease", "grunt"], /unknown command lease grunt; available: lease grant/],
    [["put", "a", "b", "--leese", "1"], /unknown option --leese; did you mean --lease\?\nrun d-engine put --help for usage/],
    [["put", "a", "b", "-w", "json"], /unknown option -w; use --output instead/],
    [["compaction", "5"], /unknown command "compaction": use compact instead/],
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
  assert.equal((await run(["--version"])).stdout, text);
  assert.deepEqual(JSON.parse((await run(["version", "--output", "json"])).stdout), {
    version: manifest.version,
    etcd: ETCD_VERSION,
    node: process.version,
  });
  const [major = 0, minor = 0] = ETCD_VERSION.split(".").map(Number);
  assert.ok(major > 3 || (major === 3 && minor >= 6));
});
