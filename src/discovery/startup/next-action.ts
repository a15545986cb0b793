/**
 * Decides what a starting replica does next, including whether it discards its data directory. These are pure functions:
 * cluster-discovery.ts makes the observations and performs the action.
 * The first row that matches applies.
 *
 *   directory                      ledger                                 action
 *   -----------------------------  -------------------------------------  ------------------------------
 *   superseded                     unsealed, and no leader seen yet       wait
 *   superseded                     has any other generation               archive
 *   used with another ledger       any, without `abandonCluster`          wait
 *   used with another ledger       empty                                  claim
 *   used with another ledger       any other                              archive, or discard if no data
 *   run by another process         any                                    retry
 *   of the newest cluster          has a later run of this member         supersede
 *   any, with `restoreTo`          empty, or its cluster has not ended    wait
 *   any                            leased before a failover               wait
 *   empty, joining or prepared     fenced                                 wait
 *   empty                          replaceable                            prepare
 *   empty                          any other                              open
 *   joining                        replaceable, or an earlier process's   discard
 *   joining                        any other                              open
 *   of the newest, removed         any                                    discard
 *   of the newest                  sealed, and the backup is complete     discard, and prepare
 *   of the newest, did not seal    sealed                                 discard, and prepare
 *   of the newest, sealed it       sealed                                 repair the backup, or wait
 *   of the newest                  fenced or replaceable                  archive
 *   of the newest                  any other                              open
 *   prepared for the next          replaceable                            claim
 *   prepared                       any other                              discard
 *   of an older generation         that generation was sealed             discard
 *   of an older generation         that generation was not sealed         archive
 *   of a cluster in no ledger      empty, or replaceable and abandoned    claim
 *   of a cluster in no ledger      any other                              fail, or wait if abandoned
 *
 * Most facts cost requests to the bucket, so they are undefined until a "read" action asks for them. These functions
 * therefore also define the order of the requests.
 */
import type { Identity } from "../../node/context/node-context.ts";
import { hasEnded, type ClusterPhase } from "../ledger/leader-watch.ts";
import type { Generation } from "../ledger/ledger.ts";
import { isPrepared } from "./replica-directory.ts";

/** What is read only on demand. */
export interface Facts {
  /** Whether any generation names expectedCluster(). */
  readonly hasExpectedCluster?: boolean;
  /** The phase of the newest generation. A sealed one is "replaceable", and so is an empty ledger. */
  readonly phase?: ClusterPhase;
  /** Whether a heartbeat or a peer has shown this process a leader of the newest generation. */
  readonly hasSeenLeader?: boolean;
  /** The directory's last run. It has "changed" if another process has run on the directory during this step. */
  readonly run?: "latest" | "superseded" | "changed";
  /** Whether the newest cluster has automatic recovery, and so has stopped at a failover of the bucket. */
  readonly isLeasedElsewhere?: boolean;
  /** Whether the ledger has been searched for a generation that has restored `restoreToMs` already. */
  readonly hasSearchedRestores?: boolean;
  /** The generation of the directory's cluster, if that is not the newest. */
  readonly olderGeneration?: "sealed" | "unsealed" | "none";
  /** Whether the backup of the newest generation could be replayed up to its seal. */
  readonly isBackupComplete?: boolean;
  /** Whether the directory's log ends in the seal, with this member as the last voter. */
  readonly hasSealed?: boolean;
}

export interface Observations extends Facts {
  /** Undefined if the directory is empty. */
  readonly identity: Identity | undefined;
  /** The last cluster of a ledger that the directory has been used for. */
  readonly recordedCluster: string | undefined;
  /** Undefined if the ledger is empty. */
  readonly newest: Generation | undefined;
  readonly abandonCluster: string | undefined;
  /** The time of `restoreTo`, until a generation is found to have restored it. */
  readonly restoreToMs: number | undefined;
  readonly hasBackup: boolean;
  /** Whether this process has run a node. If not, a joining identity is an earlier process's. */
  readonly hasOpenedNode: boolean;
  /** The bucket's epoch, if it has one. */
  readonly epoch?: string | undefined;
  /** Whether the bucket has failed over since the last seal, so recently that a running cluster may be missing from it. */
  readonly mayHaveLostClaim: boolean;
  readonly hasRepairedRecently: boolean;
}

export type Read =
  /** `phase` and `hasSeenLeader`. */
  | "leader"
  | "hasExpectedCluster"
  /** `phase`, `run` and `isLeasedElsewhere`. */
  | "phaseAndRun"
  | "hasSearchedRestores"
  | "olderGeneration"
  | "isBackupComplete"
  | "hasSealed";

/** Why the directory has nothing that is needed. */
export type DiscardReason =
  /** An earlier process began to join, perhaps from another address. */
  | "staleJoin"
  /** The cluster that it began to join has ended. */
  | "nothingToJoin"
  /** A quorum has committed its removal, and has all of its data. */
  | "removed"
  /** It was prepared for a generation that it may not claim, or its preparation was interrupted. It has never run. */
  | "preparedInVain"
  /** Its cluster was sealed, and has a successor. */
  | "succeeded"
  /** It has never been active, and the operator has abandoned the cluster of its former ledger. */
  | "otherLedger"
  /** It has no cluster yet, and the operator has asked for a new one. */
  | "bootstrapRequested"
  /** Its cluster was sealed, and the backup has been replayed up to the seal. */
  | "backedUp"
  /** Its cluster was sealed by another member, which keeps the complete copy. */
  | "sealedByOther";

/** Why the directory is replaced although it may have writes that nobody else has. */
export type ArchiveReason = "superseded" | "otherLedger" | "fenced" | "abandoned" | "sealedWithoutBackup";

/** operator-advice.ts has the message for each. */
export type WaitReason =
  | "supersededWithoutLeader"
  | "otherLedger"
  | "nothingToRestore"
  | "runningBeforeRestore"
  | "fenced"
  | "failover"
  | "leasedElsewhere"
  | "sealedWithoutBackup"
  | "repairDidNotHelp"
  | "abandonedButNotFenced";

export type FailureReason = "unformedCluster" | "otherCluster";

export type ClaimReason =
  /** The directory was prepared for this generation. */
  | "prepared"
  /** The bucket's contents were lost, and the operator has named the cluster that the directory has recorded. */
  | "lostLedger"
  /** Discovery did not create the directory's cluster. An operator may have restored or recovered it. */
  | "adopted";

export type Action =
  | { readonly kind: "read"; readonly what: Read }
  /** Starts the next step at once. */
  | { readonly kind: "retry" }
  | { readonly kind: "wait"; readonly reason: WaitReason }
  | { readonly kind: "fail"; readonly reason: FailureReason }
  /** Runs a node on the directory, which resumes its cluster or joins the newest. */
  | { readonly kind: "open" }
  /** Turns the empty directory into the only member of the next generation (next-generation.ts). */
  | { readonly kind: "prepare" }
  | { readonly kind: "claim"; readonly reason: ClaimReason }
  /** Records the newest cluster in the empty directory, in place of the one that the operator has abandoned. */
  | { readonly kind: "switchLedger" }
  /** Marks the directory as a copy, which never runs again. */
  | { readonly kind: "supersede" }
  /** Runs the node that sealed the cluster, so that it uploads a new base. */
  | { readonly kind: "repair" }
  /** Empties the directory, and keeps its files for good. With `offersCopy`, it first uploads them for the successor. */
  | { readonly kind: "archive"; readonly reason: ArchiveReason; readonly offersCopy: boolean }
  /** Empties the directory. An active member's files are kept only until the next active member is discarded. */
  | { readonly kind: "discard" | "discardAndPrepare"; readonly reason: DiscardReason };

const read = (what: Read): Action => ({ kind: "read", what });
const wait = (reason: WaitReason): Action => ({ kind: "wait", reason });
const discard = (reason: DiscardReason): Action => ({ kind: "discard", reason });
const archive = (reason: ArchiveReason): Action => ({ kind: "archive", reason, offersCopy: false });

export function nextAction(observed: Observations): Action {
  const { identity, newest, phase, run } = observed;
  if (identity?.superseded !== undefined && newest !== undefined) return forSuperseded(observed, identity, newest);

  const expected = expectedCluster(observed);
  if (expected !== undefined && expected !== newest?.clusterId) {
    if (observed.hasExpectedCluster === undefined) return read("hasExpectedCluster");
    if (!observed.hasExpectedCluster) return forOtherLedger(observed, expected);
  }

  if (phase === undefined || run === undefined) return read("phaseAndRun");
  if (run === "changed") return { kind: "retry" };
  if (run === "superseded") return { kind: "supersede" };

  if (observed.restoreToMs !== undefined) {
    if (newest === undefined) return wait("nothingToRestore");
    if (observed.hasSearchedRestores !== true) return read("hasSearchedRestores");
    // Joining the cluster would leave the restore to whichever start follows its next stop, perhaps weeks later.
    if (!hasEnded(phase)) return wait("runningBeforeRestore");
  }

  if (observed.isLeasedElsewhere === true && !hasEnded(phase)) return wait("leasedElsewhere");
  if (phase === "fenced" && hasNeverRun(identity)) return wait("fenced");
  if (identity === undefined) return { kind: phase === "replaceable" ? "prepare" : "open" };
  if (identity.phase === "joining") return forJoining(observed, identity);
  if (identity.clusterId === newest?.clusterId) return forNewestCluster(observed, identity, newest, phase);
  if (isPrepared(identity)) return forPrepared(observed, identity);
  return forOtherCluster(observed, identity, phase);
}

/** Returns the cluster that the ledger must have, unless an operator has since put another one in the directory. */
export function expectedCluster({ identity, recordedCluster }: Observations): string | undefined {
  return hasNeverRun(identity) || identity?.clusterId === recordedCluster ? recordedCluster : undefined;
}

/** A superseded member may have the only data that is left, so it stays until its cluster is seen to go on without it. */
function forSuperseded({ phase, hasSeenLeader }: Observations, identity: Identity, newest: Generation): Action {
  if (phase === undefined || hasSeenLeader === undefined) return read("leader");
  if (!hasEnded(phase)) return hasSeenLeader ? archive("superseded") : wait("supersededWithoutLeader");
  const wasFenced = identity.clusterId === newest.clusterId && newest.sealedIndex === undefined;
  return { kind: "archive", reason: "superseded", offersCopy: wasFenced && identity.phase === "active" };
}

/** A ledger never forgets a cluster, so this is not the directory's ledger, and the real one may have gone on. */
function forOtherLedger({ identity, newest, abandonCluster }: Observations, expected: string): Action {
  if (expected !== abandonCluster) return wait("otherLedger");
  if (newest === undefined) return { kind: "claim", reason: "lostLedger" };
  if (identity === undefined) return { kind: "switchLedger" };
  return identity.phase === "active" ? archive("otherLedger") : discard("otherLedger");
}

function forJoining({ phase, hasOpenedNode }: Observations, identity: Identity): Action {
  if (phase === "replaceable") return discard("nothingToJoin");
  if (identity.removedFrom !== undefined) return discard("removed");
  return hasOpenedNode ? { kind: "open" } : discard("staleJoin");
}

function forNewestCluster(observed: Observations, identity: Identity, newest: Generation, phase: ClusterPhase): Action {
  if (identity.removedFrom !== undefined) return discard("removed");
  if (newest.sealedIndex !== undefined) return forSealedCluster(observed, newest);
  if (!hasEnded(phase)) return { kind: "open" };
  return { kind: "archive", reason: "fenced", offersCopy: identity.phase === "active" };
}

/** The directory that sealed a cluster may be its only complete copy, so it is kept until the backup has been replayed. */
function forSealedCluster(observed: Observations, sealed: Generation): Action {
  if (observed.isBackupComplete === undefined) return read("isBackupComplete");
  if (observed.isBackupComplete) return { kind: "discardAndPrepare", reason: "backedUp" };
  if (observed.hasSealed === undefined) return read("hasSealed");
  if (!observed.hasSealed) return { kind: "discardAndPrepare", reason: "sealedByOther" };
  if (observed.hasBackup) return observed.hasRepairedRecently ? wait("repairDidNotHelp") : { kind: "repair" };
  return sealed.clusterId === observed.abandonCluster ? archive("sealedWithoutBackup") : wait("sealedWithoutBackup");
}

/** The generation is written last, so a directory whose preparation was interrupted has none. */
function forPrepared({ newest, phase, restoreToMs, mayHaveLostClaim, epoch }: Observations, identity: Identity): Action {
  const isForNextGeneration = identity.generation === (newest?.number ?? 0) + 1;
  // A failover may have lost clusters that ran after the preparation, and whose revisions this one would repeat.
  const hasRequestedState = identity.recovery?.restoredToMs === restoreToMs && identity.epoch === epoch;
  if (phase !== "replaceable" || !isForNextGeneration || !hasRequestedState) return discard("preparedInVain");
  return mayHaveLostClaim ? wait("failover") : { kind: "claim", reason: "prepared" };
}

function forOtherCluster(observed: Observations, identity: Identity, phase: ClusterPhase): Action {
  const { newest, olderGeneration, abandonCluster } = observed;
  if (olderGeneration === undefined) return read("olderGeneration");
  if (olderGeneration === "sealed") return discard("succeeded");
  if (olderGeneration === "unsealed") return archive("abandoned");
  if (identity.clusterId === "") return { kind: "fail", reason: "unformedCluster" };
  if (newest !== undefined && newest.clusterId !== abandonCluster) return { kind: "fail", reason: "otherCluster" };
  return hasEnded(phase) ? { kind: "claim", reason: "adopted" } : wait("abandonedButNotFenced");
}

export interface ObservationsWithoutLedger extends Pick<Observations, "identity" | "hasOpenedNode"> {
  /** Whether `d-engine bootstrap` has been run on the directory. */
  readonly hasBootstrapRequest: boolean;
}

export type ActionWithoutLedger =
  | { readonly kind: "open" | "prepare" }
  | { readonly kind: "archive"; readonly reason: "superseded" }
  | { readonly kind: "discard"; readonly reason: DiscardReason };

/** With DNS and no backup there is no ledger, and only an operator starts a cluster. */
export function nextActionWithoutLedger(observed: ObservationsWithoutLedger): ActionWithoutLedger {
  const { identity, hasOpenedNode, hasBootstrapRequest } = observed;
  if (identity === undefined) return { kind: hasBootstrapRequest ? "prepare" : "open" };
  if (identity.superseded !== undefined) return { kind: "archive", reason: "superseded" };
  if (identity.removedFrom !== undefined) return { kind: "discard", reason: "removed" };
  if (identity.phase === "joining" && !hasOpenedNode) return { kind: "discard", reason: "staleJoin" };
  if (identity.clusterId === "" && hasBootstrapRequest) return { kind: "discard", reason: "bootstrapRequested" };
  return { kind: "open" };
}

function hasNeverRun(identity: Identity | undefined): boolean {
  return identity === undefined || identity.phase === "joining" || isPrepared(identity);
}
