/** The serious bugs that d-engine has had. After adding one, run `npm run evidence -- --minutes 0`. */

export interface Bug {
  readonly bug: string;
  /** Omitted unless an issue, a commit or test/simulation/regressions.ts records it. */
  readonly foundBy?: string;
  readonly file: string;
  /** The regression test's name, or a part of it for `--name`. */
  readonly test: string;
}

const BLACK_BOX = "Black-box testing";

export const TRACK_RECORD: readonly Bug[] = [
  {
    bug: "A flipped bit in the last log write could lose an acknowledged write.",
    foundBy: BLACK_BOX,
    file: "src/storage/log/wal-recovery.test.ts",
    test: "no flipped bit in the last group is mistaken for a torn write",
  },
  {
    bug: "A follower that had lost the end of its log never caught up.",
    foundBy: BLACK_BOX,
    file: "src/core/raft/replication.lost-tail.test.ts",
    test: "a follower that has lost its tail catches up",
  },
  {
    bug: "A restarted member served an empty store to serializable reads.",
    foundBy: BLACK_BOX,
    file: "src/node/node.restart.integration.test.ts",
    test: "a member that restarts without a quorum serves health, members and local status, but no data",
  },
  {
    bug: "A large list reported a newer revision than its contents.",
    foundBy: BLACK_BOX,
    file: "test/server/list-revision.integration.test.ts",
    test: "list reports the revision of its contents during writes",
  },
  {
    bug: "Watch progress went backward, so clients received events twice.",
    foundBy: BLACK_BOX,
    file: "test/server/watch-progress.integration.test.ts",
    test: "a watch that resumes on a lagging member gets no progress below its start revision",
  },
  {
    bug: "A watch that was disconnected within a large revision lost events.",
    foundBy: BLACK_BOX,
    file: "test/server/large-responses.integration.test.ts",
    test: "a revision of any size is one response",
  },
  {
    bug: "A remote view stopped updating after it resumed on a lagging member.",
    foundBy: BLACK_BOX,
    file: "test/remote/lagging-member.integration.test.ts",
    test: "a watch and a view survive a period on a member that has not caught up",
  },
  {
    bug: "Writes with large results were applied, but returned errors.",
    foundBy: BLACK_BOX,
    file: "test/remote/large-results.simulation.test.ts",
    test: "concurrent writes get their large results",
  },
  {
    bug: "An update under an older schema erased newer fields.",
    foundBy: BLACK_BOX,
    file: "src/recipes/data/unknown-fields.test.ts",
    test: "an update keeps the fields that the schema strips",
  },
  {
    bug: "A restore repeated a scheduled run.",
    foundBy: BLACK_BOX,
    file: "src/recipes/tasks/schedule.restore.integration.test.ts",
    test: "runs that occurred after a backup are not repeated",
  },
  {
    bug: "Changing a cron expression ran the job immediately.",
    foundBy: BLACK_BOX,
    file: "src/recipes/tasks/schedule.test.ts",
    test: "a changed expression or time zone takes effect from its deployment",
  },
  {
    bug: "Leases never expired on a single member that restarted often.",
    foundBy: BLACK_BOX,
    file: "test/simulation/leases.simulation.test.ts",
    test: "if a single member restarts every second",
  },
  {
    bug: "A client could crash the server.",
    foundBy: BLACK_BOX,
    file: "test/server/hostile-clients.integration.test.ts",
    test: "no client crashes the serving application",
  },
  {
    bug: "Unauthenticated clients could exhaust the server's memory.",
    foundBy: BLACK_BOX,
    file: "test/server/request-cost.integration.test.ts",
    test: "every RPC rejects input just over each limit",
  },
  {
    bug: "A member stopped when it ran out of file descriptors.",
    foundBy: BLACK_BOX,
    file: "src/server/descriptor-reserve.integration.test.ts",
    test: "a node waits while its process is out of descriptors",
  },
  {
    bug: "Tokens stayed valid after a restore.",
    foundBy: BLACK_BOX,
    file: "src/server/auth/revocation.integration.test.ts",
    test: "a restore invalidates every earlier token",
  },
  {
    bug: "Renewed peer certificates were never loaded.",
    foundBy: BLACK_BOX,
    file: "src/engine/certificates/certificate-manager.integration.test.ts",
    test: "members load renewed certificates before the old ones expire",
  },
  {
    bug: "Full disks on a majority blocked even deletions.",
    foundBy: BLACK_BOX,
    file: "src/node/persistence/full-disk.simulation.test.ts",
    test: "if a majority's disks are full but the leader's is not",
  },
  {
    bug: "An impostor at a dead member's address stopped healthy members.",
    foundBy: "Black-box testing; a variant by simulator seed 73910714",
    file: "test/simulation/bootstrap.simulation.test.ts",
    test: "a member with a log does not fail even if impostors respond",
  },
  {
    bug: "An update could report a write that had not happened.",
    foundBy: BLACK_BOX,
    file: "test/remote/large-results.simulation.test.ts",
    test: "a transaction whose values exceed the limit reports whether it has written",
  },
  {
    bug: "A wiped member that had been rejected crashed on every start with `--if-wiped replace`.",
    foundBy: BLACK_BOX,
    file: "test/cli/serve.corrections.integration.test.ts",
    test: "a wiped member that was rejected rejoins",
  },
  {
    bug: "A read of a past revision reported a header revision at which that revision was already compacted.",
    foundBy: "etcd's robustness suite",
    file: "test/server/list-revision.integration.test.ts",
    test: "a read of a past revision never reports",
  },
  {
    bug: "Continuous reads kept lost appends from being resent.",
    foundBy: "Simulator seed 7",
    file: "src/core/raft/raft.test.ts",
    test: "lost messages are resent even if reads start a new round",
  },
  {
    bug: "Lost forwarded writes were treated as received.",
    foundBy: "Simulator seed 30",
    file: "src/node/consensus/proposals.test.ts",
    test: "the result of a batch forwarded twice does not imply",
  },
  {
    bug: "A follower rejected every snapshot from its leader.",
    foundBy: "Simulator seed 140001012",
    file: "test/simulation/log-retention.simulation.test.ts",
    test: "a member that cannot apply a long log tail writes no snapshot twice",
  },
  {
    bug: "Installing a snapshot could move the state backward.",
    foundBy: "Adversarial testing",
    file: "src/node/persistence/raft-snapshots.install.test.ts",
    test: "installing a snapshot while the log advances never moves the state backward",
  },
  {
    bug: "Forwarded writes could be applied twice across a restart.",
    foundBy: "Adversarial testing",
    file: "src/node/consensus/proposals.test.ts",
    test: "a leader does not re-accept a batch from an earlier boot",
  },
  {
    bug: "Lease reads could be stale after the machine was suspended.",
    foundBy: "Adversarial testing",
    file: "src/client/data/reads.shared-lease.test.ts",
    test: "a lease read is never served from shared memory after a suspend",
  },
  {
    bug: "Discovery started a second cluster if its bucket was not mounted.",
    foundBy: "A review or a new-user trial",
    file: "test/integration/discovery.integration.test.ts",
    test: "a used disk waits at a bucket that lacks its cluster",
  },
  {
    bug: "A member with a lowered election timeout could vote during the leader's lease.",
    file: "src/node/membership/timeout-record.test.ts",
    test: "members restarted with a lower election timeout keep their earlier promises",
  },
  {
    bug: "On a slow link, forwarded writes were resent until all timed out.",
    foundBy: "A benchmark over slow links",
    file: "src/node/consensus/proposals.test.ts",
    test: "batches are resent once the leader reports them lost",
  },
  {
    bug: "On a network file system, a second host took the directory lock.",
    file: "src/storage/data-directory-lock.integration.test.ts",
    test: "the record of another host means that the directory is in use",
  },
  {
    bug: "A follower with a full or hung disk made the leader's log grow without limit.",
    file: "test/simulation/log-retention.simulation.test.ts",
    test: "does not make the leader's log grow without bound",
  },
  {
    bug: "A backup or a restore kept the whole stream in memory.",
    file: "src/client/data/snapshot-download.integration.test.ts",
    test: "neither a backup nor a restore retains the chunks",
  },
  {
    bug: "A read could report a live key as absent while the hash index grew.",
    file: "src/core/kv/table/shared-reader.interleavings.test.ts",
    test: "a read is linearizable in every interleaving while",
  },
];
