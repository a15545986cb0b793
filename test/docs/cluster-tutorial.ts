/** Follows docs/tutorial.md with real processes, on free ports. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { readText } from "../support/paths.ts";
import { COMMANDS, FILES } from "./walkthrough.ts";

/** The page's blocks of expected output, in order. */
const OUTPUTS: readonly string[] = Array.from(
  readText("docs/tutorial.md").matchAll(/^```text\n(n\d [^]*?)\n```$/gm),
  ([, text]) => text!,
);

const countsOf = (member: CliProcess): number[] =>
  Array.from(member.stdout.matchAll(/counts (\d+)\n/g), ([, count]) => Number(count));

/** `cwd` is a project in which d-engine is installed. */
export async function followClusterTutorial(context: TestContext, cwd: string): Promise<void> {
  const ports = await freePorts(4);
  for (const [name, text] of FILES)
    writeFileSync(
      path.join(cwd, name),
      text.replaceAll(/\b739([1-4])\b/g, (_, n: string) => String(ports[Number(n) - 1])),
    );
  const members = new Map<string, CliProcess>();
  const start = (name: string): void => {
    const { command } = COMMANDS.find((each) => each.command.endsWith(`${name}.env member.mjs`))!;
    members.set(name, new CliProcess(context, command.split(" ").slice(1), { command: [process.execPath], cwd }));
  };
  const findCounter = async (names: readonly string[]): Promise<string> => {
    const isCounting = (name: string): boolean => countsOf(members.get(name)!).length >= 2;
    await until(() => names.some(isCounting));
    return names.find(isCounting)!;
  };
  /** Waits until the member that the page calls `name` has printed these lines. `names` are the real ones of n1, n2 and so on. */
  const expectOutput = async (names: readonly string[], name: string, output: string): Promise<void> => {
    const rename = (text: string): string => text.replaceAll(/\bn(\d)\b/g, (_, n: string) => names[Number(n) - 1]!);
    for (const line of output.split("\n")) {
      const pattern = rename(line)
        .split(", ")
        .toSorted()
        .join(", ")
        .replace(/ \d+$/, String.raw` \d+`);
      await members.get(rename(name))!.waitForOutput(new RegExp(`^${pattern}$`, "m"));
    }
  };
  assert.equal(OUTPUTS.length, 4);
  const initial = ["n3", "n1", "n2"];
  for (const name of initial) start(name);

  const first = await findCounter(initial);
  const survivors = initial.filter((name) => name !== first);
  await expectOutput([first, ...survivors], "n1", OUTPUTS[0]!);
  members.get(first)!.child.kill("SIGKILL");
  await members.get(first)!.exited;

  const second = await findCounter(survivors);
  const names = [first, second, survivors.find((name) => name !== second)!, "n4"];
  await expectOutput(names, "n2", OUTPUTS[1]!);

  start("n4");
  for (const name of ["n2", "n3", "n4"]) await expectOutput(names, name, OUTPUTS[2]!);
  const { command } = COMMANDS.find((each) => each.command.includes(" member remove "))!;
  const removal = new CliProcess(context, command.replace(" n1 ", ` ${first} `).split(" ").slice(1), { cwd });
  assert.equal(await removal.exited, 0, removal.stderr);
  for (const name of ["n2", "n3", "n4"]) await expectOutput(names, name, OUTPUTS[3]!);

  for (const name of names.slice(1)) {
    const member = members.get(name)!;
    member.child.kill("SIGINT");
    assert.equal(await member.exited, 0, member.stderr);
  }
  const counts = [...members.values()].flatMap(countsOf);
  assert.equal(new Set(counts).size, counts.length, "no number appears twice");
  assert.ok(countsOf(members.get(second)!)[0]! > countsOf(members.get(first)!).at(-1)!);
}
