/** The parts of discovery that use the layers that call them. In index.ts, these imports would drag the policy along. */

/** For Engine.open. */
export const loadReplicaStartup = (): Promise<typeof import("./startup/open-replica.ts")> => import("./startup/open-replica.ts");

/** For the backup thread. */
export const loadLedgerAgent = (): Promise<typeof import("./running/backup-thread.ts")> => import("./running/backup-thread.ts");

/** For a restore, the CLI and the conformance suite of stores. */
export const loadLedgerTools = (): Promise<typeof import("./tools.ts")> => import("./tools.ts");
