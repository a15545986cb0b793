import assert from "node:assert/strict";
import { test } from "node:test";
import { mapKey, mapKeyToBytes } from "../../../../core/bytes.ts";
import { ResultReader } from "../../../../core/kv/results/result.ts";
import { apply, newMachine, nextEntry } from "../../../../core/kv/test/apply-helpers.ts";
import { readAckAndClaimResult } from "../../commands/ack-and-claim-result.ts";
import { QUEUE_COMMAND_SET } from "../../commands/queue-codecs.generated.ts";
import type { QueueCommand } from "../../commands/queue-command.ts";
import { ackAndClaimCommand, addCommand, registerCommand } from "../../test/queue-commands.ts";
import { canceledRunId } from "../records/queue-records.ts";

test("a job that has the reserved ID of its own token does not let a progress report for a missing job stop the member", () => {
  const machine = newMachine();
  const lease = "0000000000000001";
  const run = (command: QueueCommand): ResultReader => {
    const entry = nextEntry(machine, (batch) => batch.record(QUEUE_COMMAND_SET, mapKeyToBytes("q/"), command));
    for (machine.begin(entry, true); !machine.step(1_000););
    const results = new ResultReader(machine.results());
    assert.ok(results.next());
    return results;
  };
  apply(machine, (batch) => batch.grantLease(lease, 3_600_000));
  run(registerCommand(lease));
  // The add and the claim each take one sequence number.
  const token = machine.unversioned.sequence + 2;
  run(addCommand(mapKey(canceledRunId(token))));
  const { claims } = readAckAndClaimResult(run(ackAndClaimCommand(lease, { serial: 1, maxJobs: 1 })).body())!;
  assert.equal(claims[0]?.token, token);

  run(addCommand("waiting"));
  const report = (id: Uint8Array) => run({ kind: "progress", lease, id, token, value: mapKeyToBytes("1") }).rejection?.code;
  assert.equal(report(mapKeyToBytes("absent")), "claimLost");
  assert.equal(report(canceledRunId(token)), undefined);
  assert.equal(report(mapKeyToBytes("waiting")), "claimLost");
});
