import assert from "node:assert/strict";
import { test } from "node:test";
import { until } from "../../src/host/test/until.ts";
import { ChaosMembers } from "./members.ts";
import { ProxyNetwork } from "./proxy-network.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

test("a member whose disk has failed recovers once that is healed", { timeout: 120_000 }, async (context) => {
  const names = ["n1", "n2"];
  const violations: string[] = [];
  context.after(() => members.close());
  const members = new ChaosMembers({
    directory: temporaryDirectory(),
    network: await ProxyNetwork.open(names),
    names,
    initialMembers: names,
    log: () => {},
    onNotification: () => {},
    onViolation: (violation) => violations.push(violation),
  });
  await members.start();
  const victim = members.all[0]!;
  victim.injectDiskFault("failing", 0);
  await until(async () => {
    await fetch(`http://${victim.clientAddress}/kv/key`, { method: "PUT", body: "value" }).then(
      (response) => response.text(),
      String,
    );
    return (await victim.pollStatus())?.state === "starting";
  });
  await victim.healDisk();
  await until(async () => (await victim.pollRecovery()) === "ready");
  assert.deepEqual(violations, []);
});
