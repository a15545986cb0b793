/**
 * Implements Engine.recover, for disaster recovery after permanent quorum loss: creates a new
 * single-member cluster from a surviving member's data directory. It loads the directory
 * (node/survivor.ts) and seeds a new member with that state, as Engine.restore does with a backup.
 * The old files are preserved.
 */
// oxlint-disable-next-line no-restricted-imports -- there is no node yet, and no thread of a disk
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import type { MemberRecord } from "../../core/raft/configuration.ts";
import { tally } from "../../core/raft/quorum.ts";
import { asEngineError, invalidArgument } from "../../errors.ts";
import { createNodeFileSystem } from "../../host/node-file-system.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import type { Identity } from "../../node/context/node-context.ts";
import { readSurvivor, SURVIVOR_STEP, type Survivor } from "../../node/survivor.ts";
import { lockDataDirectory } from "../../storage/data-directory-lock.ts";
import { replaceMember } from "../../storage/replacement.ts";
import { diskError } from "../../storage/storage-failure.ts";
import { FileError } from "../../host/file-system.ts";
import { openStorage } from "../../storage/thread/disk-client.ts";
import { openInlineDisk } from "../../storage/thread/disk-thread.ts";
import { aborted } from "../calls/call-context.ts";
import { checkOptions, checkSignal } from "../checks.ts";
import { resolveDirectory } from "../options/engine-options.ts";
import type { ClusterId, Revision } from "../kv.ts";
import { foundedMember } from "./founded-member.ts";
import { checkNew, letOthersRun, makeMember } from "./restore.ts";

export interface RecoverOptions {
  /** A surviving member's data directory. It must not be open in any process. */
  readonly from: string | URL;
  /**
   * The new member's directory, which must be empty or not exist. By default the new member
   * replaces the old one in `from`, and the old files are moved to a subdirectory.
   */
  readonly dataDir?: string | URL | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface RecoverResult {
  /** The new cluster's initial revision. */
  readonly revision: Revision;
  readonly keys: number;
  readonly clusterId: ClusterId;
  /** The directory containing the old member's files. */
  readonly kept: string;
}

/** Describes a survivor's state, to help an operator choose between survivors. */
export interface SurvivorReport extends Pick<
  Survivor,
  "identity" | "configuration" | "last" | "stored" | "lastEntryAt" | "keys"
> {
  readonly directory: string;
  readonly revision: Revision;
  /** Why another survivor is preferable, even one with a less up-to-date log. */
  readonly doubt: string | undefined;
}

/** Called with the survivor before anything is written. Returning false or rejecting cancels the recovery. */
type Confirm = (survivor: SurvivorReport) => Promise<boolean>;

const KNOWN: ReadonlySet<string> = new Set(["from", "dataDir", "signal"]);
/** Staging directory for the new member, before it replaces the old one. */
const NEXT = "recovered";

/**
 * Rejects with INVALID_ARGUMENT if `from` holds no member that has participated in a cluster or if
 * `dataDir` is not empty, and with IN_USE if `from` is open in a process. Other errors are CORRUPT,
 * INCOMPATIBLE, NO_SPACE, DISK_FAILED and ABORTED. In every case the old member remains intact.
 */
export async function recoverEngine(options: RecoverOptions): Promise<RecoverResult> {
  return (await recoverIf(options, () => Promise.resolve(true)))!;
}

/** Like recoverEngine(), but calls `confirm` first. Returns undefined if it declines. */
export async function recoverIf(options: RecoverOptions, confirm: Confirm): Promise<RecoverResult | undefined> {
  if (typeof options !== "object" || options === null) throw invalidArgument("options", "must be an object with a from property");
  checkOptions(options, KNOWN, "options");
  const { signal } = options;
  checkSignal(signal);
  if (signal?.aborted === true) throw aborted(signal, false);
  const from = existingDirectory(options.from);
  const dataDir = options.dataDir === undefined ? from : resolveDirectory(options.dataDir);
  if (dataDir === undefined) throw invalidArgument("dataDir", 'cannot recover into "memory:", which persists nothing');
  if (dataDir !== from) checkNew(dataDir);
  return locked(from, async () => {
    const next = join(from, NEXT);
    const inPlace = dataDir === from;
    if (inPlace && isHalfRecovered(from)) return finish(from, signal);
    const survivor = await read(from, signal);
    if (!(await confirm(reportOf(from, survivor)))) return undefined;
    // This can only be left over from a recovery that changed nothing else.
    if (inPlace) rmSync(next, { recursive: true, force: true });
    const directory = inPlace ? next : dataDir;
    const { name } = survivor.identity;
    const revision = await makeMember(directory, {
      backup: survivor,
      name,
      bootstrap: undefined,
      bumpRevision: SURVIVOR_STEP,
      signal,
    });
    const { clusterId } = foundedMember(directory)!;
    return { revision, keys: survivor.keys, clusterId, kept: inPlace ? replace(from) : from };
  });
}

/** Inspects a stopped member without changing its data. Rejects like recoverEngine(). */
export async function inspectSurvivor(from: string | URL, signal?: AbortSignal): Promise<SurvivorReport> {
  const directory = existingDirectory(from);
  return locked(directory, async () => reportOf(directory, await read(directory, signal)));
}

/** Returns whether the member in a directory was created by a recovery that completed. */
export function isRecovered(directory: string): boolean {
  return foundedMember(directory)?.restored?.lostCluster !== undefined && !isHalfRecovered(directory);
}

/** The result of comparing the survivors of one cluster. */
export interface SurvivorsCompared {
  /** The survivor with the most up-to-date log (Raft 5.4.1), preferring those without a `doubt`. */
  readonly best: SurvivorReport;
  /** Voters that are not among the survivors, sorted by name. */
  readonly missing: readonly MemberRecord[];
  /** Whether the survivors form a quorum, in which case the cluster only needs to be started. */
  readonly isMajority: boolean;
}

/** Requires at least one survivor. Throws INVALID_ARGUMENT if they belong to different clusters. */
export function compareSurvivors(survivors: readonly SurvivorReport[]): SurvivorsCompared {
  const doubts = ({ doubt }: SurvivorReport): number => (doubt === undefined ? 0 : 1);
  const [best] = survivors.toSorted((a, b) => doubts(a) - doubts(b) || b.last.term - a.last.term || b.last.index - a.last.index);
  const { configuration, identity } = best!;
  const other = survivors.find((survivor) => survivor.identity.clusterId !== identity.clusterId);
  if (other !== undefined)
    throw invalidArgument(
      "from",
      `directories belong to different clusters: ${other.directory} to ${other.identity.clusterId}, and ${best!.directory} to ${identity.clusterId}`,
    );
  const isHere = (id: string): boolean => survivors.some((survivor) => survivor.identity.memberId === id);
  const isVoter = (id: string): boolean => configuration.incoming.includes(id) || configuration.outgoing.includes(id);
  return {
    best: best!,
    missing: configuration.members.filter(({ id }) => isVoter(id) && !isHere(id)).toSorted((a, b) => (a.name < b.name ? -1 : 1)),
    isMajority: tally(configuration, isHere) === "won",
  };
}

function existingDirectory(from: string | URL): string {
  const directory = resolveDirectory(from);
  if (directory === undefined || !existsSync(directory))
    throw invalidArgument("from", `directory ${String(from)} does not exist`);
  return directory;
}

async function locked<T>(directory: string, use: () => Promise<T>): Promise<T> {
  const lock = await lockDataDirectory(directory, createNodeRandom());
  try {
    return await use();
  } catch (error) {
    throw FileError.is(error) ? diskError(error, 0) : asEngineError(error);
  } finally {
    lock.release();
  }
}

async function read(directory: string, signal: AbortSignal | undefined): Promise<Survivor> {
  const storage = await openStorage({ port: await openInlineDisk({ directory, unsafeNoFsync: false, isLocked: true }) });
  try {
    return await readSurvivor(storage, createNodeRandom(), () => letOthersRun(signal));
  } finally {
    await storage.close();
  }
}

function reportOf(directory: string, survivor: Survivor): SurvivorReport {
  const { identity, configuration, last, stored, lastEntryAt, keys, kv } = survivor;
  return { directory, identity, configuration, last, stored, lastEntryAt, keys, revision: kv.revision, doubt: doubtOf(identity) };
}

function doubtOf({ hasWrongData, removedFrom }: Identity): string | undefined {
  if (hasWrongData === true) return "its data has diverged from the majority";
  return removedFrom === undefined ? undefined : "it was removed from its cluster";
}

/** Returns whether the new identity is installed while other files may not be yet. */
function isHalfRecovered(directory: string): boolean {
  const { phase, restored } = foundedMember(directory) ?? {};
  return phase === "pending" && restored?.lostCluster !== undefined && existsSync(join(directory, NEXT));
}

/** Swaps in the new member and returns the location of the old files. */
function replace(directory: string): string {
  const next = join(directory, NEXT);
  const { clusterId } = foundedMember(existsSync(join(next, "identity")) ? next : directory)!;
  const kept = join(directory, `before-${clusterId}`);
  replaceMember(createNodeFileSystem(), { directory, next, kept });
  return kept;
}

/** Completes a recovery that was interrupted by a crash. */
async function finish(directory: string, signal: AbortSignal | undefined): Promise<RecoverResult> {
  const kept = replace(directory);
  const { kv, keys, identity } = await read(directory, signal);
  return { revision: kv.revision, keys, clusterId: identity.clusterId, kept };
}
