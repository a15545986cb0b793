/**
 * Tests growing a cluster the etcd way: with `etcdctl member add` and the environment variables
 * that it prints.
 */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { etcdctl } from "../../src/server/test/etcdctl.ts";
import { isInstalled } from "../../src/server/test/wire.ts";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const SKIP = isInstalled("etcdctl") ? false : "etcdctl is not installed";

test("new members start with the variables that etcdctl member add prints", { skip: SKIP, timeout: 60_000 }, async (context) => {
  const directory = temporaryDirectory();
  const ports = await freePorts(6);
  const peerUrl = (i: number): string => `http://127.0.0.1:${ports[2 * i + 1]}`;
  const start = (i: number, environment: Readonly<Record<string, string>>): CliProcess => {
    const urls = ["--listen-client-urls", `http://127.0.0.1:${ports[2 * i]}`, "--listen-peer-urls", peerUrl(i)];
    return new CliProcess(context, ["serve", "--data-dir", path.join(directory, String(i)), ...urls], { environment });
  };
  const READY = /ready to serve client requests/;
  await start(0, { ETCD_NAME: "n0" }).waitForOutput(READY);
  const run = async (...args: readonly string[]): Promise<string> => {
    const { code, out } = await etcdctl(`127.0.0.1:${ports[0]}`, args);
    assert.equal(code, 0, out);
    return out;
  };
  const members = async (): Promise<readonly (readonly string[])[]> =>
    (await run("member", "list"))
      .trimEnd()
      .split("\n")
      .map((line) => line.split(", "));

  // The third member is added before the second has started, so it is printed without a name.
  const added = [
    await run("member", "add", "n2", "--peer-urls", peerUrl(2)),
    await run("member", "add", "n1", "--peer-urls", peerUrl(1)),
  ];
  // etcdctl 3.4 never prints "as learner", but its JSON output has the field from which later versions derive that text.
  for (const learner of [[], ["--learner"]]) {
    const out = await run("member", "add", "n9", "--peer-urls", "http://127.0.0.1:9", "-w", "json", ...learner);
    assert.equal(/"member":\{[^}]*"isLearner":true/.test(out), learner.length > 0, out);
    await run("member", "remove", BigInt(/"member":\{"ID":(\d+)/.exec(out)![1]!).toString(16));
  }
  assert.deepEqual((await members()).map(([, state, name]) => `${state} ${name}`).toSorted(), [
    "started n0",
    "unstarted ",
    "unstarted ",
  ]);
  for (const [index, out] of added.entries()) {
    const environment = Object.fromEntries([...out.matchAll(/^(ETCD_\w+)="(.*)"$/gm)].map(([, name, value]) => [name!, value!]));
    assert.deepEqual(
      [environment["ETCD_NAME"], environment["ETCD_INITIAL_CLUSTER_STATE"]],
      [`n${2 - index}`, "existing"],
      "etcdctl prints the variables",
    );
    await start(2 - index, environment).waitForOutput(READY);
    const [, id] = /^Member +([0-9a-f]+) added to cluster/.exec(out)!;
    const isVoter = async (): Promise<boolean> =>
      (await members()).some(
        ([memberId, state, name, , , isLearner]) =>
          memberId === id && state === "started" && name === `n${2 - index}` && isLearner === "false",
      );
    while (!(await isVoter())) await setTimeout(50);
  }
  const last = (await members()).find(([, , name]) => name === "n1")![0]!;
  await run("put", "k", "v");
  assert.match(await run("member", "remove", last), /removed from cluster/);
  assert.equal((await members()).length, 2);
});
