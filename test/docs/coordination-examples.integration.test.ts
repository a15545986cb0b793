/** Runs each program of examples/coordination as three processes, and tries what examples/README.md suggests. */
import assert from "node:assert/strict";
import { cpSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { readText, repoPath } from "../support/paths.ts";
import { createApplication } from "./documents.ts";

const options = { timeout: 120_000 };
const NAMES = ["n1", "n2", "n3"];

class Example {
  readonly cwd = createApplication();
  readonly members = new Map<string, CliProcess>();
  readonly #context: TestContext;
  readonly #file: string;

  private constructor(context: TestContext, file: string) {
    this.#context = context;
    this.#file = file;
  }

  static async start(context: TestContext, file: string): Promise<Example> {
    const example = new Example(context, file);
    cpSync(repoPath(`examples/coordination/${file}`), path.join(example.cwd, file));
    const ports = await freePorts(NAMES.length);
    for (const name of NAMES) {
      const text = readText(`examples/coordination/${name}.env`);
      writeFileSync(
        path.join(example.cwd, `${name}.env`),
        text.replaceAll(/739(\d)/g, (_, n: string) => String(ports[Number(n) - 1])),
      );
      example.startMember(name);
    }
    return example;
  }

  startMember(name: string, ...envFiles: readonly string[]): void {
    const args = [...[`${name}.env`, ...envFiles].map((file) => `--env-file=${file}`), this.#file];
    this.members.set(name, new CliProcess(this.#context, args, { command: [process.execPath], cwd: this.cwd }));
  }

  /** Resolves with the name of a running member once it has printed a match. */
  async findPrinter(pattern: RegExp): Promise<string> {
    const find = (): string | undefined => [...this.members].find(([, { stdout }]) => pattern.test(stdout))?.[0];
    await until(() => find() !== undefined);
    return find()!;
  }

  /** Waits until the output of every running member ends with a line that matches. */
  async expectLastLine(line: string): Promise<void> {
    for (const member of this.members.values()) await member.waitForOutput(new RegExp(`(?:^|\\n)${line}\\n$`));
  }

  /** Resolves with the member's output. */
  async stop(name: string, signal: "SIGINT" | "SIGKILL"): Promise<string> {
    const member = this.members.get(name)!;
    this.members.delete(name);
    member.child.kill(signal);
    assert.equal(await member.exited, signal === "SIGINT" ? 0 : signal, member.stderr);
    return member.stdout;
  }

  /** Every example exits cleanly on Ctrl+C. */
  async stopAll(): Promise<string> {
    return (await Promise.all([...this.members.keys()].map((name) => this.stop(name, "SIGINT")))).join("");
  }
}

const numbersIn = (output: string, pattern: RegExp): number[] => Array.from(output.matchAll(pattern), ([, n]) => Number(n));

test("leader.ts continues on another member, with a higher token", options, async (context) => {
  const example = await Example.start(context, "leader.ts");
  const before = await example.stop(await example.findPrinter(/round 1\n/), "SIGKILL");
  await example.findPrinter(/round \d+\n/);
  const after = await example.stopAll();
  for (const pattern of [/token (\d+)/g, /round (\d+)/g])
    assert.ok(Math.min(...numbersIn(after, pattern)) > Math.max(...numbersIn(before, pattern)), before + after);
});

test("election.ts names one winner everywhere, and another once that one stops", options, async (context) => {
  const example = await Example.start(context, "election.ts");
  for (let round = 0; round < 2; round++) {
    const winner = await example.findPrinter(/^elected with token/m);
    for (const member of example.members.values()) await member.waitForOutput(new RegExp(`the leader is ${winner}\n`));
    await (round === 0 ? example.stop(winner, "SIGINT") : example.stopAll());
  }
});

test("fenced-write.ts issues each number once, and rejects the stale writes", options, async (context) => {
  const example = await Example.start(context, "fenced-write.ts");
  await example.expectLastLine("the stale write was rejected");
  const numbers = numbersIn(await example.stopAll(), /invoice (\d+)/g);
  assert.deepEqual(
    numbers.toSorted((a, b) => a - b),
    [1, 2, 3, 4, 5, 6, 7, 8, 9],
  );
});

test("membership.ts reports a member's death and its return", options, async (context) => {
  const example = await Example.start(context, "membership.ts");
  const up = "(?:leader|voter)";
  await example.expectLastLine(`(?=.*leader)n1 ${up}, n2 ${up}, n3 ${up}`);
  await example.stop("n3", "SIGKILL");
  await example.expectLastLine(`(?=.*leader)n1 ${up}, n2 ${up}, n3 down`);
  example.startMember("n3");
  await example.expectLastLine(`(?=.*leader)n1 ${up}, n2 ${up}, n3 ${up}`);
  await example.stopAll();
});

test("registry.ts lists the servers that are running", options, async (context) => {
  const example = await Example.start(context, "registry.ts");
  await example.expectLastLine(String.raw`instances: \S+, \S+, \S+`);
  await example.stop("n1", "SIGINT");
  await example.expectLastLine(String.raw`instances: \S+, \S+`);
  const addresses = /instances: (.*)\n$/.exec(example.members.get("n2")!.stdout)![1]!.split(", ");
  const greetings = await Promise.all(addresses.map(async (address) => await (await fetch(`http://${address}`)).text()));
  assert.deepEqual(greetings, ["hello from n2\n", "hello from n3\n"]);
  await example.stopAll();
});

test("configuration.ts applies a change everywhere, and reports an invalid one", options, async (context) => {
  const example = await Example.start(context, "configuration.ts");
  const put = async (value: string): Promise<void> => {
    const cli = new CliProcess(context, ["put", "settings/app", value, "--data-dir", "data-n1"], { cwd: example.cwd });
    assert.equal(await cli.exited, 0, cli.stderr);
  };
  await example.expectLastLine("{ logLevel: 'info', maxUploads: 10 }");
  await put('{"logLevel":"debug"}');
  await example.expectLastLine("{ logLevel: 'debug', maxUploads: 10 }");
  await put('{"maxUploads":-1}');
  await example.expectLastLine("settings/app is invalid: .*\\n{ logLevel: 'info', maxUploads: 10 }");
  await example.stopAll();
});

test("shards.ts keeps its shards assigned through a kill of the leader and a new version", options, async (context) => {
  const example = await Example.start(context, "shards.ts");
  const lastOwnedBy = (name: string): string => [...example.members.get(name)!.stdout.matchAll(/owns .*/g)].at(-1)?.[0] ?? "";
  const expectShares = async (shares: Readonly<Record<string, number>>): Promise<number[]> => {
    let owned = "";
    await until(() => {
      owned = Object.keys(shares).map(lastOwnedBy).join();
      const isEven = Object.entries(shares).every(([name, share]) => lastOwnedBy(name).startsWith(`owns ${share} `));
      return isEven && new Set(numbersIn(owned, /(\d) \(/g)).size === 6;
    });
    return numbersIn(owned, /token (\d+)/g);
  };
  const succeeds = async (...words: string[]): Promise<boolean> =>
    (await new CliProcess(context, ["machine", ...words, "--data-dir", "data-n2"], { cwd: example.cwd }).exited) === 0;
  const before = await expectShares({ n1: 2, n2: 2, n3: 2 });
  const leader = await example.findPrinter(/leads\n/);
  const others = NAMES.filter((name) => name !== leader);
  await example.stop(leader, "SIGKILL");
  const after = await expectShares(Object.fromEntries(others.map((name) => [name, 3])));
  assert.ok(after.filter((token) => token > Math.max(...before)).length >= 2);
  await example.findPrinter(new RegExp(`the lease of ${leader} has expired`));

  writeFileSync(path.join(example.cwd, "release.env"), "RELEASE=2\n");
  for (const name of [leader, ...others]) {
    if (name !== leader) await example.stop(name, "SIGINT");
    example.startMember(name, "release.env");
    await example.members.get(name)!.waitForOutput(/owns [1-6]/);
  }
  assert.equal(await succeeds("execute", "shards", "drain", '"n1"'), false);
  await until(() => succeeds("upgrade", "shards"));
  await until(() => succeeds("execute", "shards", "drain", '"n1"'));
  await expectShares({ n1: 0, n2: 3, n3: 3 });
  await example.stopAll();
});
