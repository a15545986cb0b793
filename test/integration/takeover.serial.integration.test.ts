/**
 * The work of a process that exits or is killed. takeover.exits.serial.integration.test.ts has the other
 * clusters, clients and endings.
 */
import assert from "node:assert/strict";
import { openSync } from "node:fs";
import { test } from "node:test";
import { Engine } from "d-engine";
import { canStartContainers, IN_CONTAINER } from "../support/contenders.ts";
import { leaderOf } from "../support/process-cluster.ts";
import { checkTakeover, setUp, startThree, TIMEOUT } from "./takeover-fixture.ts";

/** @guarantee locks */
test("after an uncaught exception in the leader, its signals abort and then its work moves", TIMEOUT, async (context) => {
  const { contenders, engine } = setUp(context);
  const members = await startThree(contenders, engine);
  const leader = await leaderOf(members);
  await checkTakeover(
    contenders,
    leader,
    members.filter((member) => member !== leader),
    "an uncaught exception",
  );
});

const skip = !canStartContainers() && "cannot create a PID namespace";

/** @guarantee shared-directories */
test(
  "a node that restarts in a new container frees the work of its killed predecessor",
  { ...TIMEOUT, skip },
  async (context) => {
    const { contenders, engine } = setUp(context);
    const work = ["lock", "singleton", "job"] as const;
    const first = await contenders.start("first", { engine }, { launcher: IN_CONTAINER });
    await contenders.hold(first, work);
    // This keeps the kernel from giving the next namespace the same number.
    openSync(`/proc/${first.pid}/ns/pid_for_children`, "r");
    await first.kill();
    const second = await contenders.start("second", { engine }, { launcher: IN_CONTAINER });
    await second.request({ kind: "compete", work });
    for (const each of work) await contenders.waitFor([second], each);
  },
);

test("all engines share one exit listener, which is there only while one of them needs it", TIMEOUT, async (context) => {
  const before = process.listenerCount("exit");
  const engines = await Promise.all([1, 2].map(() => Engine.open({ dataDir: "memory:" })));
  context.after(() => Promise.all(engines.map((engine) => engine.close())));
  assert.equal(process.listenerCount("exit"), before);
  for (const engine of engines) await engine.lock("lock");
  assert.equal(process.listenerCount("exit"), before + 1);
  for (const engine of engines) await engine.close();
  assert.equal(process.listenerCount("exit"), before);
});
