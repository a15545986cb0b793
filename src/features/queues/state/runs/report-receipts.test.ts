import assert from "node:assert/strict";
import { test } from "node:test";
import { mapKeyToBytes } from "../../../../core/bytes.ts";
import { apply, newMachine } from "../../../../core/kv/test/apply-helpers.ts";
import { readAckAndClaimResult } from "../../commands/ack-and-claim-result.ts";
import { QUEUE_COMMAND_SET } from "../../commands/queue-codecs.generated.ts";
import type { QueueCommand } from "../../commands/queue-command.ts";
import { addCommand, ackAndClaimCommand, registerCommand, ackOf } from "../../test/queue-commands.ts";

test("receipts stay within their share of a limit, where the latest reports replace the earliest, and then expire", () => {
  const [machine, lease] = [newMachine(), "0000000000000001"];
  const run = (command: QueueCommand): Uint8Array => {
    const results = apply(machine, (batch) => batch.record(QUEUE_COMMAND_SET, mapKeyToBytes("q/"), command));
    results.next();
    return results.body().slice();
  };
  apply(machine, (batch) => {
    batch.grantLease(lease, 3_600_000);
    batch.changeAuth({ kind: "setLimits", of: { prefix: "q/" }, values: { maxKeys: 32 } });
  });
  run(registerCommand(lease));
  for (const id of ["a", "b", "c"]) run(addCommand(id));
  const { claims } = readAckAndClaimResult(run(ackAndClaimCommand(lease, { serial: 1, maxJobs: 3 })))!;
  const reportAll = (): unknown[] =>
    claims.toReversed().map((claim) => readAckAndClaimResult(run({ kind: "report", lease, ...ackOf(claim) }))!.ackResults[0]);
  assert.deepEqual(reportAll(), ["completed", "completed", "completed"]);
  assert.deepEqual(reportAll(), ["lost", "completed", "completed"]);
  apply(machine, () => {}, 302_000);
  assert.deepEqual(reportAll(), ["lost", "lost", "lost"]);
});
