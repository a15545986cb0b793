/** The mutants of clients' read leases that the scenarios, random faults and real processes must all detect. */
import type { Edit } from "./mutant-bundle.ts";

export const SKIPS_INVALIDATION: readonly Edit[] = [
  { file: "client/record-copies.ts", find: "if (version > this.#version) this.#drop(name);", replace: ";" },
];

export const OUTLIVES_LEASE: readonly Edit[] = [
  {
    file: "client/record-copies.ts",
    find: "const { leaseMs, clusterMs } = result;",
    replace: "const { clusterMs } = result, leaseMs = 8 * result.leaseMs;",
  },
];

/** The next owner of a sole member's directory is also a new leader, which waits for the same reason. */
export const FORGETS_FORMER_OWNER: readonly Edit[] = [
  { file: "node/data/client-leases.ts", find: "options.clock.now() + READ_LEASE_MS", replace: "0" },
  {
    file: "node/consensus/read-leases.ts",
    find: "raft.electedAt + READ_LEASE_MS",
    replace: "raft.electedAt + (raft.isSoleMember ? 0 : READ_LEASE_MS)",
  },
];
