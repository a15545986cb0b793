/** Tests the completion scripts in the installed shells. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { EXIT } from "../exit.ts";
import { run } from "../test/run-cli.ts";
import { leafCommands } from "./completion.ts";
import { program } from "../program.ts";

const skipWithoutShell = (shell: string): string | false =>
  spawnSync(shell, ["-c", "true"]).status === 0 ? false : `${shell} is not installed`;

async function script(shell: string): Promise<string> {
  const { code, stdout } = await run(["completion", shell]);
  assert.equal(code, EXIT.ok);
  return stdout;
}

/** Returns the shell's completions for the last word. */
function completions(source: string, words: readonly string[]): readonly string[] {
  const quoted = words.map((word) => `'${word}'`).join(" ");
  const query = `COMP_WORDS=(d-engine ${quoted}); COMP_CWORD=${words.length}; _d_engine; printf '%s\\n' "\${COMPREPLY[@]}"`;
  const { status, stdout, stderr } = spawnSync("bash", ["--norc", "-c", `${source}\n${query}`], { encoding: "utf8" });
  assert.deepEqual([status, stderr], [0, ""]);
  return stdout.split("\n").filter((line) => line !== "");
}

test("bash completes commands, subcommands and options", { skip: skipWithoutShell("bash") }, async () => {
  const source = await script("bash");
  assert.deepEqual(completions(source, ["pu"]), ["put"]);
  assert.deepEqual(
    completions(source, [""]).toSorted(),
    [...new Set(leafCommands(program).map(({ path }) => path.split(" ")[0]))].toSorted(),
  );
  assert.deepEqual(completions(source, ["lease", "r"]), ["revoke"]);
  assert.deepEqual(completions(source, ["lease", "get", "--k"]), ["--key", "--keys"]);
  assert.deepEqual(completions(source, ["put", "--le"]), ["--lease"]);
  assert.deepEqual(completions(source, ["get", "a", "--pre"]), ["--prefix"]);
  assert.deepEqual(completions(source, ["serve", "--snapshot"]), [], "an ignored setting is not offered");
});

test("zsh loads its script", { skip: skipWithoutShell("zsh") }, async () => {
  const { status, stderr } = spawnSync("zsh", ["-f", "-c", `autoload -U compinit; compinit -u -D; ${await script("zsh")}`], {
    encoding: "utf8",
  });
  assert.deepEqual([status, stderr], [0, ""]);
});

test("fish loads its script and completes", { skip: skipWithoutShell("fish") }, async () => {
  // The script is longer than an argument may be.
  const cwd = temporaryDirectory();
  writeFileSync(join(cwd, "d-engine.fish"), await script("fish"));
  const { status, stdout, stderr } = spawnSync("fish", ["--no-config", "-c", "source d-engine.fish; complete -C 'd-engine pu'"], {
    cwd,
    encoding: "utf8",
  });
  assert.deepEqual([status, stderr], [0, ""]);
  assert.match(stdout, /^put\t/m);
});

test("each script covers every command, and unsupported shells are rejected", async () => {
  for (const shell of ["bash", "zsh", "fish"]) {
    const source = await script(shell);
    for (const { path } of leafCommands(program))
      for (const word of path.split(" ")) assert.ok(source.includes(word), `${shell}: ${word}`);
  }
  assert.equal((await run(["completion", "tcsh"])).code, EXIT.usage);
});
