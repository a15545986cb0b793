/** The messages that say why a starting replica waits or fails because of the ledger, and what an operator can do about it. */
import { EngineError, type Spell } from "../../errors.ts";
import { OWN_PREFIX_ADVICE, POSSIBLE_COPY_ADVICE } from "../../protocol/ledger-messages.ts";
import { LEADER_SILENCE_MS } from "../limits.ts";
import { expectedCluster, type FailureReason, type Observations, type WaitReason } from "./next-action.ts";

interface BucketUrls {
  readonly ledgerUrl: string;
  readonly backupUrl: string | undefined;
}

export function describeWait(
  reason: WaitReason,
  observed: Observations,
  { ledgerUrl, backupUrl }: BucketUrls,
  spell: Spell,
): string {
  const clusterId = observed.newest?.clusterId ?? "";
  switch (reason) {
    case "supersededWithoutLeader":
      return describeSuperseded(observed, clusterId, spell);
    case "otherLedger":
      return describeOtherLedger(observed, ledgerUrl, spell);
    case "nothingToRestore":
      return `${ledgerUrl} has no cluster to restore. Check the URL, or remove ${restoreOption(spell)}`;
    case "runningBeforeRestore":
      return (
        `${restoreOption(spell)} waits until cluster ${clusterId} has stopped. Stop its replicas. ` +
        `If they were killed, also set ${abandonOption(clusterId, spell)}, which takes 40 seconds`
      );
    case "fenced":
      return (
        `cluster ${clusterId} has been fenced; its successor waits up to 5 seconds, or 30 with automatic recovery, ` +
        "for the copies of survivors and for old locks to expire"
      );
    case "failover":
      return (
        `${ledgerUrl} has failed over since the last seal, and may have forgotten a cluster that is running. ` +
        POSSIBLE_COPY_ADVICE
      );
    case "leasedElsewhere":
      return (
        `${ledgerUrl} has failed over, or was restored or copied. ` +
        `Cluster ${clusterId} uses ${spell("ifQuorumLost", "recover")}, ` +
        `so a replica that still reaches the old primary could replace it there. Once that server accepts no writes, ` +
        `start one replica with ${abandonOption(clusterId, spell)}. It continues from the most recent copy`
      );
    case "sealedWithoutBackup":
      return `cluster ${clusterId} was sealed, but this replica has no backup settings`;
    case "repairDidNotHelp":
      return `${backupUrl} cannot be restored even after a repair; check what deletes or changes its objects`;
    case "abandonedButNotFenced":
      return `cluster ${clusterId} may be replaced only once it has had no leader for ${LEADER_SILENCE_MS / 1_000} seconds`;
  }
}

function describeSuperseded({ identity, phase, hasBackup }: Observations, clusterId: string, spell: Spell): string {
  const status = `${identity?.superseded}. Looking for the leader of cluster ${clusterId}`;
  if (phase !== "vanished") return status;
  // The backup has more than an outdated copy.
  const recover = hasBackup ? "" : "run `d-engine recover --from-survivor` on this directory, and ";
  const abandon = abandonOption(clusterId, spell);
  return `${status}. If its other replicas are gone for good, ${recover}start this one once with ${abandon}`;
}

function describeOtherLedger(observed: Observations, ledgerUrl: string, spell: Spell): string {
  const expected = expectedCluster(observed) ?? "";
  const remedy =
    observed.newest === undefined
      ? `If its contents are lost for good, start one replica once with ${abandonOption(expected, spell)}`
      : `To give up this directory's data and join cluster ${observed.newest.clusterId}, set ${abandonOption(expected, spell)}`;
  return (
    `the data directory was used with a bucket that recorded cluster ${expected}, but ${ledgerUrl} has no record of it. ` +
    `Check that this is the right bucket, and that it is mounted. ${remedy}`
  );
}

/** Returns the error for a directory whose cluster the ledger cannot adopt. */
export function foreignDirectoryError(
  reason: FailureReason,
  { identity, newest }: Observations,
  ledgerUrl: string,
  spell: Spell,
): EngineError {
  const found = identity?.clusterId ?? "";
  const supported = newest?.clusterId ?? "";
  const message =
    reason === "unformedCluster"
      ? `the data directory was created for a ${spell("bootstrap")} list, and its cluster has not formed yet: ` +
        `start it without ${spell("discovery")} first`
      : `the data directory belongs to cluster ${found}, but ${ledgerUrl} belongs to cluster ${supported}. ` +
        "To replace that cluster with this directory, as after a restore, " +
        `stop its replicas and set ${abandonOption(supported, spell)}. ` +
        `To restore a time without a directory, set ${restoreOption(spell)} on empty replicas. ` +
        "To give up this directory's data and join, empty it";
  return new EngineError("INCOMPATIBLE", message, { resource: "cluster", found, supported });
}

/** `loss` names the writes that abandoning the cluster would lose. */
export function describeIncompleteBackup(clusterId: string, backupUrl: string | undefined, loss: string, spell: Spell): string {
  const problem = backupUrl === undefined ? "this replica has no backup settings" : `${backupUrl} lacks its last writes`;
  return (
    `cluster ${clusterId} was sealed, but ${problem}. Fix that, start a replica with the data directory of its last member, ` +
    `or set ${abandonOption(clusterId, spell)}, which loses ${loss}`
  );
}

export function describeFailedEntry(clusterId: string, failure: string, spell: Spell): string {
  return `${failure}. To continue from that state without a restore, set ${abandonOption(clusterId, spell)}`;
}

export function describeIncompleteTail(clusterId: string, backupUrl: string | undefined, spell: Spell): string {
  const problem =
    backupUrl === undefined
      ? "this replica has no backup settings"
      : `${backupUrl} lacks some of them, or they are damaged or were written with another encryption key`;
  return (
    `cluster ${clusterId} backed up all of its writes, but ${problem}. ` +
    `Give this replica the cluster's backup settings, or set ${abandonOption(clusterId, spell)} to continue without them`
  );
}

export function describeVanished(clusterId: string, loss: string, spell: Spell): string {
  return (
    `cluster ${clusterId} was not sealed and has no reachable leader, but may only be partitioned. ` +
    `If its replicas are gone for good, start one with ${abandonOption(clusterId, spell)}. That loses ${loss}`
  );
}

export function describePossibleCopy(ledgerUrl: string, clusterId: string): string {
  return (
    `${ledgerUrl} was copied or restored, or has failed over, since cluster ${clusterId} last wrote to it. ` +
    POSSIBLE_COPY_ADVICE
  );
}

/** Every address of a cluster has rejected the join key. `reason` is the problem with one of them. */
export class JoinKeyError extends EngineError<"UNAUTHENTICATED"> {
  constructor(clusterId: string, reason: string) {
    super("UNAUTHENTICATED", `the replicas of cluster ${clusterId} do not accept the join key: ${reason}`, { reason });
  }
}

/** Returns whether an error says that the ledger's cluster has another join key or encryption key. */
export function isKeyMismatch(error: unknown): error is EngineError {
  if (EngineError.is(error, "INVALID_ARGUMENT")) return error.details.argument === "encryptionKey";
  return error instanceof JoinKeyError;
}

/** Staging often runs on a copy of production's database. With production's keys, it would join that or run its jobs. */
export function otherDeploymentError(error: EngineError, ledgerUrl: string, { hasMoved }: { readonly hasMoved: boolean }): Error {
  const key = error.code === "UNAUTHENTICATED" ? "join key" : "backup encryption key";
  const message = hasMoved
    ? `${ledgerUrl} appears to be a copy or branch of another deployment's database: it was copied or restored, ` +
      `and its cluster has another ${key}. If so, ${OWN_PREFIX_ADVICE}`
    : `the cluster in ${ledgerUrl} has another ${key}. If that is another deployment's, because the database is shared, ` +
      `or is a copy or branch of its database, ${OWN_PREFIX_ADVICE}`;
  const variable = error.code === "UNAUTHENTICATED" ? "D_ENGINE_PEER_JOIN_KEY" : "D_ENGINE_BACKUP_ENCRYPTION_KEY";
  const reason = `${message}. Otherwise, correct ${variable}`;
  // The CLI words an invalid argument anew, from its reason.
  const details = EngineError.is(error, "INVALID_ARGUMENT") ? { ...error.details, reason } : error.details;
  return new EngineError(error.code, reason, details, { cause: error });
}

/** Returns undefined unless the two URLs lead to one database, and only one of them has a prefix. */
export function describeLonePrefix(ledgerUrl: string | undefined, backupUrl: string | undefined): string | undefined {
  const describe = (url: string | undefined, name: string, other: string | undefined): string | undefined =>
    other?.startsWith(`${url}?prefix=`) === true
      ? `the ${name} URL lacks the parameter ${other.slice(`${url}?`.length)}; add it, so that both URLs name the same deployment`
      : undefined;
  return describe(backupUrl, "backup", ledgerUrl) ?? describe(ledgerUrl, "discovery", backupUrl);
}

function abandonOption(clusterId: string, spell: Spell): string {
  return `${spell("abandonCluster", clusterId)} (D_ENGINE_ABANDON_CLUSTER)`;
}

function restoreOption(spell: Spell): string {
  return `${spell("restoreTo")} (D_ENGINE_RESTORE_TO)`;
}
