/** An operator who corrects a mistake, or follows the advice of an error, gets a working cluster. */
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { firstIfShort } from "../support/depth.ts";

const options = { timeout: 120_000 };
const READY = /ready to serve client requests/;

async function createCluster(context: TestContext) {
  const directory = temporaryDirectory();
  const peers = await freeAddresses(["n1", "n2", "n3", "n4"]);
  const list = ["n1", "n2", "n3"].map((name) => `${name}=http://${peers[name]}`).join(",");
  const start = (name: string, ...flags: readonly string[]): CliProcess =>
    new CliProcess(context, [
      ...["serve", "--name", name, "--data-dir", path.join(directory, name), "--listen-client-urls", "http://127.0.0.1:0"],
      ...["--listen-peer-urls", `http://${peers[name]}`, ...flags],
    ]);
  return { directory, peers, list, start };
}

async function kill(program: CliProcess): Promise<void> {
  program.child.kill("SIGKILL");
  await program.exited;
}

for (const hasList of firstIfShort([true, false])) {
  test(
    `a wiped member that was rejected rejoins with --if-wiped replace, ${hasList ? "with" : "without"} --initial-cluster`,
    options,
    async (context) => {
      const { directory, list, start } = await createCluster(context);
      const members = ["n1", "n2", "n3"].map((name) => start(name, "--initial-cluster", list));
      await Promise.all(members.map((member) => member.waitForOutput(READY)));
      await kill(members[2]!);
      rmSync(path.join(directory, "n3"), { recursive: true });
      const rejected = start("n3", "--initial-cluster", list);
      assert.notEqual(await rejected.exited, 0);
      assert.match(rejected.stderr, /member failed: .*--if-wiped=replace/);
      await start("n3", "--if-wiped", "replace", ...(hasList ? ["--initial-cluster", list] : [])).waitForOutput(READY);
    },
  );
}

test("a typo in --initial-cluster can be corrected, and --join accepts HOST:PORT", options, async (context) => {
  const { peers, list, start } = await createCluster(context);
  const mistaken = start("n1", "--initial-cluster", list.replace(`n3=http://${peers["n3"]}`, `n33=http://${peers["n4"]}`));
  await mistaken.waitForOutput(/"serving"/);
  await kill(mistaken);
  const members = ["n1", "n2", "n3"].map((name) => start(name, "--initial-cluster", list));
  await Promise.all(members.map((member) => member.waitForOutput(READY)));
  await kill(members[0]!);
  const restarted = start("n1", "--initial-cluster", list);
  await restarted.waitForOutput(READY);
  assert.doesNotMatch(restarted.stderr, /n33/);
  await start("n4", "--join", peers["n2"]!).waitForOutput(READY);
});
