/**
 * Implements Engine.recover, for disaster recovery after permanent quorum loss: creates a new
 * single-member cluster from a surviving member's data directory. It loads the directory
 * (node/disaster-recovery.ts) and seeds a new member with that state, as Engine.restore does with a backup.
 * The old files are preserved.
 */
// oxlint-disable-next-line no-restricted-imports -- runs before any node or disk thread exists
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { MemberRecord } from "../core/raft/configuration.ts";
import { tallyVotes } from "../core/raft/quorum.ts";
import { EngineError, invalidArgument, messageOf } from "../errors.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { createNodeFileSystem } from "../host/files/node-file-system.ts";
import { createNodeRandom } from "../host/node-random.ts";
import type { Identity } from "../node/context/node-context.ts";
import { readSurvivingMember, type SurvivingMember } from "../node/disaster-recovery.ts";
import { failedEntryOf } from "../node/consensus/failed-entry.ts";
import { chooseRevisionBump } from "../node/membership/identity/start-revision.ts";
import { replaceMember } from "../storage/member-replacement.ts";
import { openStorage } from "../storage/thread/disk-client.ts";
import { openInlineDisk } from "../storage/thread/disk-thread.ts";
import { throwIfCallAborted } from "../client/calls/client-context.ts";
import { checkNumber, checkOptions, checkSignal } from "../client/validation.ts";
import { resolveDirectory } from "../options/data-dir.ts";
import type { Revision } from "../client/kv.ts";
import { readMemberIdentity } from "../member/member-identity.ts";
import type { RecoverOptions, RecoverResult } from "./restore-options.ts";
import { checkEmptyDirectory, yieldUnlessAborted, createMemberDirectory } from "./restore.ts";
import { rmSync } from "../host/files/node-files.ts";
import { withTrimmedCopy } from "./hot-copy.ts";
import { HOT_COPY_ADVICE } from "../storage/storage-errors.ts";
import { withDirectoryLock } from "../member/directory-lock.ts";

/** Describes a survivor's state, to help an operator choose between survivors. */
export interface RecoveryCandidate extends Pick<
  SurvivingMember,
  "identity" | "configuration" | "last" | "stored" | "lastEntryAt" | "keys" | "leftOut"
> {
  readonly directory: string;
  readonly revision: Revision;
  /** Why another survivor is preferable, even one with a less up-to-date log. */
  readonly warning: string | undefined;
  /** The error of an entry that cannot be applied. The candidate then describes the state before that entry. */
  readonly failure?: string;
}

/** Called with the survivor before anything is written. Returning false or rejecting cancels the recovery. */
type Confirm = (candidate: RecoveryCandidate) => Promise<boolean>;

const KNOWN_OPTIONS: ReadonlySet<string> = new Set(["from", "dataDir", "beforeEntry", "hotCopy", "signal"]);
/** Staging directory for the new member, before it replaces the old one. */
const STAGING_DIRECTORY = "recovered";

/**
 * Rejects with INVALID_ARGUMENT if `from` holds no member that has participated in a cluster or if
 * `dataDir` is not empty, and with IN_USE if `from` is open in a process. Other errors are CORRUPT,
 * INCOMPATIBLE, NO_SPACE, DISK_FAILED and ABORTED. In every case the old member remains intact.
 */
export async function recoverEngine(options: RecoverOptions): Promise<RecoverResult> {
  return (await recoverWithConfirmation(options, () => Promise.resolve(true)))!;
}

/** Like recoverEngine(), but calls `confirm` first. Returns undefined if it declines. */
export async function recoverWithConfirmation(options: RecoverOptions, confirm: Confirm): Promise<RecoverResult | undefined> {
  if (typeof options !== "object" || options === null) throw invalidArgument("options", "must be an object with a from property");
  checkOptions(options, KNOWN_OPTIONS, "options");
  const { signal, beforeEntry, hotCopy = false } = options;
  if (typeof hotCopy !== "boolean") throw invalidArgument("hotCopy", "must be a boolean");
  checkNumber(beforeEntry, "beforeEntry", { min: 1 });
  checkSignal(signal);
  throwIfCallAborted(signal);
  const from = resolveExistingDirectory(options.from);
  const dataDir = options.dataDir === undefined ? from : resolveDirectory(options.dataDir);
  if (dataDir === undefined) throw invalidArgument("dataDir", 'cannot recover into "memory:", which persists nothing');
  if (dataDir !== from) checkEmptyDirectory(dataDir);
  return withDirectoryLock(from, async () => {
    const stagingDir = join(from, STAGING_DIRECTORY);
    const inPlace = dataDir === from;
    if (inPlace && isRecoveryInterrupted(from)) return resumeRecovery(from, signal);
    const read = (directory: string): Promise<SurvivingMember> => readMemberState(directory, signal, beforeEntry);
    const source = await (hotCopy ? withTrimmedCopy(from, read) : read(from).catch(throwWithHotCopyAdvice));
    if (!(await confirm(toRecoveryCandidate(from, source)))) return undefined;
    // It can only be left over from an interrupted recovery that changed nothing else.
    if (inPlace) rmSync(stagingDir, { recursive: true, force: true });
    const directory = inPlace ? stagingDir : dataDir;
    const { name } = source.identity;
    const { bumpRevision, warnings } = chooseRevisionBump(source.kv, createNodeClock().wallNow());
    const backup = { ...source, isReserved: true };
    const member = { backup, name, bootstrap: undefined, bumpRevision, signal, store: source.backend?.setting };
    const revision = await createMemberDirectory(directory, member);
    const { clusterId } = readMemberIdentity(directory)!;
    const oldDataDir = inPlace ? installStagedMember(from) : from;
    const { keys, leftOut } = source;
    const result = { revision, keys, clusterId, oldDataDir, writtenAt: toDate(source.lastEntryAt) };
    return { ...result, ...(leftOut && { leftOut }), ...(warnings.length === 0 ? {} : { warnings }) };
  });
}

/** Inspects a stopped member without changing its data. Rejects like recoverEngine(). */
export async function inspectRecoveryCandidate(from: string | URL, signal?: AbortSignal): Promise<RecoveryCandidate> {
  const directory = resolveExistingDirectory(from);
  return withDirectoryLock(directory, async () => {
    try {
      return toRecoveryCandidate(directory, await readMemberState(directory, signal));
    } catch (error) {
      const entry = failedEntryOf(error);
      if (entry === undefined) throw error;
      return { ...toRecoveryCandidate(directory, await readMemberState(directory, signal, entry)), failure: messageOf(error) };
    }
  });
}

/** Returns whether the member in a directory was created by a recovery that completed. */
export function isRecovered(directory: string): boolean {
  return readMemberIdentity(directory)?.restored?.lostCluster !== undefined && !isRecoveryInterrupted(directory);
}

/** The result of comparing the survivors of one cluster. */
export interface RecoveryComparison {
  /** The survivor with the most up-to-date log (Raft 5.4.1), preferring those without a `warning`. */
  readonly best: RecoveryCandidate;
  /** Voters that are not among the survivors, sorted by name. */
  readonly missing: readonly MemberRecord[];
  /** Whether the survivors form a quorum, in which case the cluster only needs to be started. */
  readonly hasQuorum: boolean;
}

/** Requires at least one survivor. Throws INVALID_ARGUMENT if they belong to different clusters. */
export function compareRecoveryCandidates(candidates: readonly RecoveryCandidate[]): RecoveryComparison {
  const penalty = ({ warning }: RecoveryCandidate): number => (warning === undefined ? 0 : 1);
  const [best] = candidates.toSorted(
    (a, b) => penalty(a) - penalty(b) || b.last.term - a.last.term || b.last.index - a.last.index,
  );
  const { configuration, identity } = best!;
  const foreign = candidates.find((candidate) => candidate.identity.clusterId !== identity.clusterId);
  if (foreign !== undefined)
    throw invalidArgument(
      "from",
      "directories belong to different clusters: " +
        `${foreign.directory} to ${foreign.identity.clusterId}, and ${best!.directory} to ${identity.clusterId}`,
    );
  const isPresent = (id: string): boolean => candidates.some((candidate) => candidate.identity.memberId === id);
  const isVoter = (id: string): boolean => configuration.incoming.includes(id) || configuration.outgoing.includes(id);
  const missing = configuration.members.filter(({ id }) => isVoter(id) && !isPresent(id));
  missing.sort((a, b) => (a.name < b.name ? -1 : 1));
  return { best: best!, missing, hasQuorum: tallyVotes(configuration, isPresent) === "won" };
}

function resolveExistingDirectory(from: string | URL): string {
  const directory = resolveDirectory(from);
  if (directory === undefined || !existsSync(directory))
    throw invalidArgument("from", `directory ${String(from)} does not exist`);
  return directory;
}

async function readMemberState(
  directory: string,
  signal: AbortSignal | undefined,
  beforeEntry?: number,
): Promise<SurvivingMember> {
  const storage = await openStorage({ port: await openInlineDisk({ directory, unsafeNoFsync: false, isLocked: true }) });
  try {
    return await readSurvivingMember(storage, createNodeRandom(), () => yieldUnlessAborted(signal), { directory, beforeEntry });
  } finally {
    await storage.close();
  }
}

function toRecoveryCandidate(directory: string, source: SurvivingMember): RecoveryCandidate {
  const { identity, configuration, last, stored, lastEntryAt, keys, leftOut, kv } = source;
  const warning = getRecoveryWarning(identity);
  return { directory, identity, configuration, last, stored, lastEntryAt, keys, leftOut, revision: kv.revision, warning };
}

function getRecoveryWarning({ isDiverged, removedFrom }: Identity): string | undefined {
  /**
   * @message its data has diverged from the majority
   * @message it was removed from its cluster
   * The directory that you are recovering from may be wrong or outdated. Prefer another survivor.
   */
  if (isDiverged === true) return "its data has diverged from the majority";
  return removedFrom === undefined ? undefined : "it was removed from its cluster";
}

/** Returns whether the new identity is installed while other files may not be yet. */
function isRecoveryInterrupted(directory: string): boolean {
  const { phase, restored } = readMemberIdentity(directory) ?? {};
  return phase === "pending" && restored?.lostCluster !== undefined && existsSync(join(directory, STAGING_DIRECTORY));
}

/** Swaps in the new member and returns the location of the old files. */
function installStagedMember(directory: string): string {
  const stagingDir = join(directory, STAGING_DIRECTORY);
  const { clusterId } = readMemberIdentity(existsSync(join(stagingDir, "identity")) ? stagingDir : directory)!;
  const oldDataDir = join(directory, `before-${clusterId}`);
  replaceMember(createNodeFileSystem(), { directory, next: stagingDir, archive: oldDataDir });
  return oldDataDir;
}

/** Completes a recovery that was interrupted by a crash. */
async function resumeRecovery(directory: string, signal: AbortSignal | undefined): Promise<RecoverResult> {
  const oldDataDir = installStagedMember(directory);
  const { kv, keys, identity } = await readMemberState(directory, signal);
  return { revision: kv.revision, keys, clusterId: identity.clusterId, oldDataDir, writtenAt: undefined };
}

function toDate(ms: number | undefined): Date | undefined {
  // oxlint-disable-next-line no-restricted-globals -- this reads no clock
  return ms === undefined ? undefined : new Date(ms);
}

function throwWithHotCopyAdvice(error: unknown): never {
  if (!EngineError.is(error, "CORRUPT")) throw error;
  throw new EngineError("CORRUPT", `${error.message}. ${HOT_COPY_ADVICE}`, error.details, { cause: error });
}
