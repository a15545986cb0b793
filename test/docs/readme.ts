/** Extracts the commands and programs of README.md for the tests that run them. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import type { CliProcess } from "../../src/cli/test/processes.ts";
import { repoPath } from "../support/paths.ts";

const README: string = readFileSync(repoPath("README.md"), "utf8");

export interface ReadmeCommand {
  readonly command: string;
  /** The standard output that the README shows. Only `console` blocks have it. */
  readonly output?: string;
}

/** Every shell command, in document order. */
export const COMMANDS: readonly ReadmeCommand[] = [...README.matchAll(/^```(sh|console)\n([\s\S]*?)^```$/gm)].flatMap(
  ([, language, text = ""]): ReadmeCommand[] =>
    language === "sh"
      ? [...text.matchAll(/^.+$/gm)].map(([command]) => ({ command }))
      : [...text.matchAll(/^\$ (.*)\n((?:(?!\$ ).*\n)*)/gm)].map(([, command = "", output = ""]) => ({ command, output })),
);

/** The code that follows "Save this as `NAME`", by name. */
export const FILES: ReadonlyMap<string, string> = new Map(
  [...README.matchAll(/Save this as `([^`]+)`[\s\S]*?^```ts.*\n([\s\S]*?)^```$/gm)].map(([, name = "", code = ""]) => [
    name,
    code,
  ]),
);

/** Checks that the processes of replica.mjs form one cluster, and that their singleton fails over after Ctrl-C. */
export async function checkReplicas(replicas: readonly CliProcess[], interrupt: (replica: CliProcess) => void): Promise<void> {
  assert.equal(replicas.length, 3);
  const clusterIds = await Promise.all(
    replicas.map(async (replica) => (await replica.waitForOutput(/member of cluster (\w+)\n/))[1]),
  );
  assert.equal(new Set(clusterIds).size, 1);
  const DRAINS = /drains the outbox/;
  const holderAmong = (candidates: readonly CliProcess[]): Promise<CliProcess> =>
    Promise.any(candidates.map((replica) => replica.waitForOutput(DRAINS).then(() => replica)));
  const first = await holderAmong(replicas);
  const others = replicas.filter((replica) => replica !== first);
  for (const { stdout } of others) assert.doesNotMatch(stdout, DRAINS);
  interrupt(first);
  await first.exited;
  await holderAmong(others);
  assert.equal(first.stderr, "");
}
