/** Seals the cluster of a last replica whose process exits without close() (docs/decisions/177-seal-in-the-exit-listener.md). */
import { EmbeddedEngine } from "../../engine/embedded-engine.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import type { ResolvedDiscovery } from "../../engine/options/discovery-options.ts";
import { addExitHandler, EXIT_WAIT_MS_MAX, printAtExit } from "../../host/process/node-exit.ts";
import type { Replica } from "./replica.ts";
import { describeUnsealedExit } from "./unsealed-exit.ts";

export function watchExit(replica: Replica, { storeSource, recoversAutomatically }: ResolvedDiscovery): void {
  const { engine } = replica;
  const { context, settings } = internalsOf(engine)!;

  /** Returns why it has failed, or undefined. */
  const seal = (timeoutMs: number): string | undefined => {
    const template = replica.sealTemplate;
    if (template === undefined) return "it has no backup";
    return EmbeddedEngine.sealAtExit(engine, { id: engine.memberId, template, ledgerSource: storeSource, timeoutMs });
  };

  const undo = addExitHandler(() => {
    const voters = replica.status.members.members.filter(({ role }) => role === "voter");
    if (replica.isDone || !voters.some(({ id }) => id === engine.memberId)) return undefined;
    if (settings.sharing?.outlivesExit?.() === true) return undefined;
    const isLast = voters.length === 1;
    // Without a backup, the others could not seal either.
    if (!isLast && replica.sealTemplate === undefined) return undefined;
    const deadline = context.clock.now() + EXIT_WAIT_MS_MAX;
    // By then, the revocation of the leases has been sent. A sealed cluster would reject it.
    return () => {
      const reason = isLast ? seal(Math.max(0, deadline - context.clock.now())) : undefined;
      if (isLast && reason === undefined) return;
      // A follower knows only that its cluster needs the lease, for which there is no other reason.
      const needsLease = (replica.status.ledgerRequests?.clusterLease ?? "unneeded") !== "unneeded";
      const isBackupSynchronous = replica.isBackupSynchronous || (needsLease && !recoversAutomatically);
      const { clusterId } = engine;
      printAtExit(describeUnsealedExit({ clusterId, isLast, recoversAutomatically, isBackupSynchronous, reason }));
    };
  });
  EmbeddedEngine.addCloseHooks(engine, { onClosed: undo });
}
