/** Extracts the commands and programs of the README, the tutorial and the server page for the tests that run them. */
import assert from "node:assert/strict";
import type { CliProcess } from "../../src/cli/test/processes.ts";
import { readText } from "../support/paths.ts";

/** The pages in the order in which a new user follows them. */
const TEXT: string = ["README.md", "docs/tutorial.md", "docs/server.md"].map((page) => readText(page)).join("");

export interface ShellCommand {
  readonly command: string;
  /** The standard output that the page shows. Only `console` blocks have it. */
  readonly output?: string;
}

/** Every shell command, in document order. */
export const COMMANDS: readonly ShellCommand[] = [...TEXT.matchAll(/^```(sh|console)\n([\s\S]*?)^```$/gm)].flatMap(
  ([, language, text = ""]): ShellCommand[] =>
    language === "sh"
      ? [...text.matchAll(/^.+$/gm)].map(([command]) => ({ command }))
      : [...text.matchAll(/^\$ (.*)\n((?:(?!\$ ).*\n)*)/gm)].map(([, command = "", output = ""]) => ({ command, output })),
);

/** The code that follows "Save this as `NAME`", by name. */
export const FILES: ReadonlyMap<string, string> = new Map(
  [...TEXT.matchAll(/Save this as `([^`]+)`[\s\S]*?^```ts.*\n([\s\S]*?)^```$/gm)].map(([, name = "", code = ""]) => [name, code]),
);

const invoicesOf = ({ stdout }: CliProcess): number[] =>
  [...stdout.matchAll(/issued invoice (\d+)\n/g)].map(([, n]) => Number(n));

/** Checks that three processes of replica.mjs form one cluster, and returns the only one that issues invoices. */
export async function findWorker(replicas: readonly CliProcess[]): Promise<CliProcess> {
  assert.equal(replicas.length, 3);
  const clusterIds = await Promise.all(
    replicas.map(async (replica) => (await replica.waitForOutput(/member of cluster (\w+)\n/))[1]),
  );
  assert.equal(new Set(clusterIds).size, 1);
  await Promise.any(replicas.map((replica) => replica.waitForOutput(/issued invoice \d+\n/)));
  const workers = replicas.filter((replica) => invoicesOf(replica).length > 0);
  assert.equal(workers.length, 1);
  return workers[0]!;
}

/** Waits for the worker to exit, and checks that another replica continues its sequence. */
export async function checkFailover(replicas: readonly CliProcess[], worker: CliProcess): Promise<void> {
  await worker.exited;
  const others = replicas.filter((replica) => replica !== worker);
  const [, next] = await Promise.any(others.map((replica) => replica.waitForOutput(/issued invoice (\d+)\n/)));
  // The worker may have died between committing a number and printing it.
  assert.ok([1, 2].includes(Number(next) - invoicesOf(worker).at(-1)!), `${worker.stdout}was followed by ${next}`);
  assert.equal(worker.stderr, "");
}
