/**
 * Go, Java and Python programs compete with the embedded engine for one lock and one election. Each
 * holder reads a key, waits, and writes it back with its own letter appended, so two simultaneous
 * holders would lose a letter. serve.language-clients.interop.test.ts documents the environment
 * variables.
 */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { startServed } from "../../src/server/test/wire.ts";
import { repoPath } from "../support/paths.ts";

const { ETCD_GO_CLIENT: go, ETCD_PYTHON: python, ETCD_JAVA_CLASS_PATH: classPath } = process.env;
const PYTHON_CLIENT = repoPath("test/interop/peers/python/client.py");
/** Must match the number in the programs. */
const ROUNDS = 10;
const CONTENDERS = [
  { letter: "g", program: go!, args: [] },
  { letter: "j", program: "java", args: ["-cp", classPath!, "JetcdClient"] },
  { letter: "p", program: python!, args: [PYTHON_CLIENT] },
];
const options = {
  skip: [go, classPath, python].includes(undefined) && "ETCD_GO_CLIENT, ETCD_JAVA_CLASS_PATH or ETCD_PYTHON is not set",
  timeout: 120_000,
};

/** @guarantee locks */
void test("Go, Java, Python and the engine are mutually exclusive on a lock and an election", options, async (context) => {
  const { engine, address } = await startServed(context);
  const compete = async (name: string, acquire: () => Promise<AsyncDisposable>, first: AsyncDisposable): Promise<void> => {
    // Start once all contenders are queued.
    while ((await engine.count({ prefix: `${name}/` })) <= CONTENDERS.length) await sleep(10);
    assert.equal((await engine.get(`${name}-turns`))!.text(), "");
    await first[Symbol.asyncDispose]();
    for (let round = 0; round < ROUNDS; round++) {
      await using _held = await acquire();
      const holders = (await engine.get(`${name}-turns`))!.text();
      await sleep(5);
      await engine.put(`${name}-turns`, `${holders}n`);
    }
  };
  const acquirers = { lock: () => engine.lock("lock"), election: () => engine.election("election").campaign({ value: "n" }) };
  const contests: Promise<unknown>[] = [];
  for (const [name, acquire] of Object.entries(acquirers)) {
    await engine.put(`${name}-turns`, "");
    contests.push(compete(name, acquire, await acquire()));
  }
  const { signal } = context;
  await Promise.all([
    ...contests,
    ...CONTENDERS.map(({ program, args }) => promisify(execFile)(program, [...args, "compete", address], { signal })),
  ]);
  const expected = ["n", ...CONTENDERS.map(({ letter }) => letter)].toSorted().map((letter) => letter.repeat(ROUNDS));
  for (const name of Object.keys(acquirers)) {
    const holders = (await engine.get(`${name}-turns`))!.text();
    context.diagnostic(`${name}: ${holders}`);
    assert.equal(holders.split("").toSorted().join(""), expected.join(""));
    assert.ok(holders.indexOf("n") >= CONTENDERS.length, "the engine must wait for every contender queued before it");
  }
});
