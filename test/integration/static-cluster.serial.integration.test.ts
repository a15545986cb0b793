/** Three processes with a static list and default settings, as a first user runs them. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { CliProcess } from "../../src/cli/test/processes.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { until } from "../../src/host/test/until.ts";
import { startApplication, writeApplication } from "./stop-signals.ts";

const OPTIONS = { timeout: 120_000 };

/** Returns a function that starts a member, which runs `code` once it has opened. */
async function createCluster(context: TestContext, code: string): Promise<(name: string) => CliProcess> {
  const bootstrap = await freeAddresses(["n1", "n2", "n3"]);
  const cwd = writeApplication(`
    const name = process.env.MEMBER;
    const bootstrap = ${JSON.stringify(bootstrap)};
    const engine = await Engine.open({ name, dataDir: name, bootstrap, peer: { listen: bootstrap[name] } });
    ${code}`);
  return (name) => startApplication(context, cwd, { environment: { MEMBER: name } });
}

test(
  "a member that starts long before the others says what it waits for, and stays alive with nothing to do",
  OPTIONS,
  async (context) => {
    const start = await createCluster(
      context,
      `if (name === "n1") {
      await using presence = await engine.register("services/n1", "here");
      await using view = await engine.view({ prefix: "services/" });
      console.log("registered", view.size);
    }`,
    );
    const members = [start("n1"), start("n2")];
    await until(() => /waiting for the cluster: register\("services\/n1"\)/.test(members[0]!.stderr));
    await until(() => /needs all of its initial members\)\. Cannot connect to n3 at/.test(members[1]!.stderr));
    members.push(start("n3"));
    await members[0]!.waitForOutput(/registered 1\nstarted/);
    assert.deepEqual(
      members.map(({ child }) => child.exitCode),
      [null, null, null],
    );
  },
);

/** @guarantee tasks */
test("work follows the leader within a second of a kill, and the others report that member as dead", OPTIONS, async (context) => {
  const start = await createCluster(
    context,
    `engine.whileLeader("tasks/lead", ({ token }) => console.log("leading", Date.now(), token, engine.isLeader()));
    for await (const { members } of engine.watchMembers())
      console.log("alive", members.flatMap((member) => (member.isAlive ? [member.name] : [])).sort().join());`,
  );
  const members = new Map(["n1", "n2", "n3"].map((name) => [name, start(name)]));
  const findRun = (): { name: string; startedAt: number; token: number } | undefined => {
    for (const [name, { stdout }] of members) {
      const [, startedAt, token] = /leading (\d+) (\d+) true/.exec(stdout) ?? [];
      if (token !== undefined) return { name, startedAt: Number(startedAt), token: Number(token) };
    }
    return undefined;
  };
  const allReport = (names: string): boolean => [...members.values()].every(({ stdout }) => stdout.includes(`alive ${names}\n`));
  await until(() => findRun() !== undefined && allReport("n1,n2,n3"));
  const first = findRun()!;
  // Until then, the others keep the promise not to vote that they might have made before they started.
  await until(() => Date.now() > first.startedAt + 2_000);

  const killedAt = Date.now();
  members.get(first.name)!.child.kill("SIGKILL");
  members.delete(first.name);
  await until(() => findRun() !== undefined);
  const second = findRun()!;
  context.diagnostic(`the successor started after ${second.startedAt - killedAt} ms`);
  assert.ok(second.startedAt - killedAt < 1_000, `the successor started after ${second.startedAt - killedAt} ms`);
  assert.ok(second.token > first.token);
  await until(() => [...members.values()].every(({ stdout }) => stdout.endsWith(`alive ${[...members.keys()].join()}\n`)));
});
