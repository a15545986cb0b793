/**
 * Revokes the leases of an exiting application, on the thread that has been renewing them. The application's thread is
 * blocked and receives no messages, so it learns of the end through a futex word.
 */
import { CommandBatch } from "../../core/kv/commands/command.ts";
import type { Call } from "../call-table.ts";
import type { InternalWrite } from "../internal-write.ts";

/** A lease whose revocation fails expires instead. etcd takes one command per request. */
export function revokeAtExit({ leases, timeoutMs, isDone }: Call<"revokeAtExit">, write: (write: InternalWrite) => void): void {
  let pending = leases.length;
  const onSettled = (): void => {
    if (--pending > 0) return;
    Atomics.store(isDone, 0, 1);
    Atomics.notify(isDone, 0);
  };
  for (const { id, caller, isGranted } of leases) {
    const revoke = (done: () => void): void => {
      const batch = new CommandBatch();
      batch.revokeLease(id);
      if (caller !== undefined) batch.setCaller(caller);
      write({ record: batch.finish(), commands: 1, timeoutMs, done, failed: onSettled });
    };
    // Internal writes are urgent, so the first revocation can overtake a grant that is in flight.
    revoke(isGranted ? onSettled : () => revoke(onSettled));
  }
}
