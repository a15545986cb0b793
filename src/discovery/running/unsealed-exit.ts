/** What a voter says when its process exits before it has left or sealed its cluster. */
export interface UnsealedExit {
  readonly clusterId: string;
  /** Whether it is the only voter. */
  readonly isLast: boolean;
  readonly recoversAutomatically: boolean;
  readonly isBackupSynchronous: boolean;
  /** Why the last voter has not sealed. */
  readonly reason: string | undefined;
}

export function describeUnsealedExit(exit: UnsealedExit): string {
  const event = exit.isLast
    ? `the last replica is exiting without sealing its cluster (${exit.reason}). A`
    : "this replica is exiting without handing over its vote. The others continue if they can. If none does, a";
  const remedy = "To avoid this, await engine.close() before exiting";
  return `${event} start with this data directory loses nothing. ${describeStartOnEmptyDisk(exit)}. ${remedy}`;
}

function describeStartOnEmptyDisk({ clusterId, recoversAutomatically, isBackupSynchronous }: UnsealedExit): string {
  if (isBackupSynchronous) return "So does a start on an empty disk, after a few seconds, because this cluster is new";
  const loss = "loses the writes that are not in a backup";
  if (recoversAutomatically) return `A start on an empty disk recovers by itself in about a minute, and ${loss}`;
  return `A start on an empty disk waits until you set D_ENGINE_ABANDON_CLUSTER=${clusterId}, which ${loss}`;
}
