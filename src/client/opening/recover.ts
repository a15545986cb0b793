/**
 * Engine.recover makes a new cluster of one from the data directory of a member, if the majority of
 * its cluster is lost for good. It reads what the directory holds (node/survivor.ts) and writes a
 * new member that begins with it, as Engine.restore does with a backup. The old files are kept.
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
  /** The data directory of a member that is left. No process may have it open. */
  readonly from: string | URL;
  /**
   * The directory of the new member. It must be empty, or not exist. By default the new member
   * takes the place of the old one in `from`, and the old files are kept in a directory there.
   */
  readonly dataDir?: string | URL | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface RecoverResult {
  /** The revision at which the new cluster begins. */
  readonly revision: Revision;
  readonly keys: number;
  readonly clusterId: ClusterId;
  /** The directory that holds the files of the old member. */
  readonly kept: string;
}

/** Describes what a survivor holds, for people who have to choose one. */
export interface SurvivorReport extends Pick<
  Survivor,
  "identity" | "configuration" | "last" | "stored" | "lastEntryAt" | "keys"
> {
  readonly directory: string;
  readonly revision: Revision;
  /** Why another disk is better, even if it is not as far. */
  readonly doubt: string | undefined;
}

/** Is shown the survivor before anything is written. Nothing is, if it answers false or rejects. */
type Confirm = (survivor: SurvivorReport) => Promise<boolean>;

const KNOWN: ReadonlySet<string> = new Set(["from", "dataDir", "signal"]);
/** The directory in which the new member is made before it takes the place of the old one. */
const NEXT = "recovered";

/**
 * Rejects with INVALID_ARGUMENT if `from` has no member that has taken part in a cluster, or if
 * `dataDir` is not empty. Rejects with IN_USE if a process has `from` open. Other errors are
 * CORRUPT, INCOMPATIBLE, NO_SPACE, DISK_FAILED and ABORTED. The old member is complete after each
 * of them.
 */
export async function recoverEngine(options: RecoverOptions): Promise<RecoverResult> {
  return (await recoverIf(options, () => Promise.resolve(true)))!;
}

/** Does the same, but asks first. Returns undefined if the answer is no. */
export async function recoverIf(options: RecoverOptions, confirm: Confirm): Promise<RecoverResult | undefined> {
  if (typeof options !== "object" || options === null) throw invalidArgument("options", "it must be an object with from");
  checkOptions(options, KNOWN, "options");
  const { signal } = options;
  checkSignal(signal);
  if (signal?.aborted === true) throw aborted(signal, false);
  const from = existingDirectory(options.from);
  const dataDir = options.dataDir === undefined ? from : resolveDirectory(options.dataDir);
  if (dataDir === undefined) throw invalidArgument("dataDir", '"memory:" would keep nothing of it');
  if (dataDir !== from) checkNew(dataDir);
  return locked(from, async () => {
    const next = join(from, NEXT);
    const inPlace = dataDir === from;
    if (inPlace && isHalfRecovered(from)) return finish(from, signal);
    const survivor = await read(from, signal);
    if (!(await confirm(reportOf(from, survivor)))) return undefined;
    // It can only be the rest of a recovery that has changed nothing else yet.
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

/**
 * Reads what a member holds that does not run. Its data do not change. Rejects as recoverEngine().
 */
export async function inspectSurvivor(from: string | URL, signal?: AbortSignal): Promise<SurvivorReport> {
  const directory = existingDirectory(from);
  return locked(directory, async () => reportOf(directory, await read(directory, signal)));
}

/**
 * Tells whether the member in a directory was made of a survivor, and has been complete since.
 */
export function isRecovered(directory: string): boolean {
  return foundedMember(directory)?.restored?.lostCluster !== undefined && !isHalfRecovered(directory);
}

/** How several survivors of one cluster compare. */
export interface SurvivorsCompared {
  /** The one whose log is the furthest (Raft 5.4.1), among those without a doubt if there are any. */
  readonly best: SurvivorReport;
  /** The voters that are not among the survivors, by name. */
  readonly missing: readonly MemberRecord[];
  /** It is true if the survivors are a majority. Then their cluster only has to be started. */
  readonly isMajority: boolean;
}

/** Throws INVALID_ARGUMENT if the survivors are not of one cluster. There must be at least one. */
export function compareSurvivors(survivors: readonly SurvivorReport[]): SurvivorsCompared {
  const doubts = ({ doubt }: SurvivorReport): number => (doubt === undefined ? 0 : 1);
  const [best] = survivors.toSorted((a, b) => doubts(a) - doubts(b) || b.last.term - a.last.term || b.last.index - a.last.index);
  const { configuration, identity } = best!;
  const other = survivors.find((survivor) => survivor.identity.clusterId !== identity.clusterId);
  if (other !== undefined)
    throw invalidArgument(
      "from",
      `${other.directory} is of the cluster ${other.identity.clusterId}, and ${best!.directory} of ${identity.clusterId}`,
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
  if (directory === undefined || !existsSync(directory)) throw invalidArgument("from", `there is no directory ${String(from)}`);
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
  if (hasWrongData === true) return "its data differ from those of the majority";
  return removedFrom === undefined ? undefined : "its cluster has removed it";
}

/** Tells whether the new identity is in its place, and other files may not be. */
function isHalfRecovered(directory: string): boolean {
  const { phase, restored } = foundedMember(directory) ?? {};
  return phase === "pending" && restored?.lostCluster !== undefined && existsSync(join(directory, NEXT));
}

/** Returns where the old files are. */
function replace(directory: string): string {
  const next = join(directory, NEXT);
  const { clusterId } = foundedMember(existsSync(join(next, "identity")) ? next : directory)!;
  const kept = join(directory, `before-${clusterId}`);
  replaceMember(createNodeFileSystem(), { directory, next, kept });
  return kept;
}

/** Does the rest of a recovery that a crash has interrupted. */
async function finish(directory: string, signal: AbortSignal | undefined): Promise<RecoverResult> {
  const kept = replace(directory);
  const { kv, keys, identity } = await read(directory, signal);
  return { revision: kv.revision, keys, clusterId: identity.clusterId, kept };
}
