/** Chooses the objects that restore a revision or a time, or explains why there are none. */
import { invalidArgument } from "../../errors.ts";
import { dateOf } from "../../host/time/clock.ts";
import { NO_KEY_ID } from "../object-codec.ts";
import { highestBy, type Chain, type Timeline, type Upload } from "../timeline.ts";
import { backupNotFoundError } from "./backup-reader.ts";
import type { BackupTarget } from "../../client/backup-access.ts";

export interface RestorePlan {
  readonly timeline: Timeline;
  readonly chain: Chain;
}

/** An upload without its last part is still in progress or was abandoned. One that has it was complete once. */
export function finishedUploads(timeline: Timeline): readonly Upload[] {
  return timeline.uploads.filter(({ partCount }) => partCount > 0);
}

/** Throws NOT_FOUND, or INVALID_ARGUMENT for a wrong key or an ambiguous timeline. */
export function planRestore(url: string, timelines: readonly Timeline[], keyId: string, target: BackupTarget): RestorePlan {
  const timeline = chooseTimeline(url, timelines, target);
  const chain = findChain(timeline, keyId, target);
  if (chain !== undefined) return { timeline, chain };
  const keyIds = [...new Set(timeline.uploads.map((upload) => upload.keyId))];
  const needed =
    keyIds.find((other) => findChain(timeline, other, target) !== undefined) ?? (keyIds.includes(keyId) ? undefined : keyIds[0]);
  if (needed === NO_KEY_ID) throw invalidArgument("encryptionKey", "this part of the backup is not encrypted; omit the key");
  if (needed !== undefined) {
    const problem = keyId === NO_KEY_ID ? "no key was given" : `wrong key with ID ${keyId}`;
    throw invalidArgument("encryptionKey", `${problem}: the backup is encrypted with the key with ID ${needed}`);
  }
  const { toRevision, toTimeMs, beforeEntry } = target;
  if (beforeEntry !== undefined)
    throw backupNotFoundError(timeline.id, `timeline ${timeline.id} has no base from before entry ${beforeEntry}`);
  const goal =
    toTimeMs === undefined ? `revision ${toRevision ?? newestOf(timeline, "revision")}` : dateOf(toTimeMs).toISOString();
  // Jobs change without a new revision, so include the time if there are unversioned records.
  const describe = ({ revision, sequence, timeMs }: Upload): string =>
    toTimeMs === undefined && sequence === 0 ? String(revision) : `${revision} (${dateOf(timeMs).toISOString()})`;
  const ranges = timeline.chains(keyId).map((each) => `${describe(each[0])} to ${describe(each.at(-1)!)}`);
  const advice = ranges.length === 0 ? "it has no complete base" : `its restorable revisions are ${ranges.join(", ")}`;
  const reason = "it is outside the backup, or behind a gap or a missing object";
  throw backupNotFoundError(timeline.id, `cannot restore ${goal} from timeline ${timeline.id} because ${reason}; ${advice}`);
}

type OrderField = Parameters<typeof highestBy>[1];

function newestOf(timeline: Timeline, field: OrderField): number {
  return highestBy(finishedUploads(timeline), field)?.[field] ?? 0;
}

function chooseTimeline(url: string, all: readonly Timeline[], { timeline: id, toRevision, toTimeMs }: BackupTarget): Timeline {
  const timelines = all.filter((timeline) => finishedUploads(timeline).length > 0 && (id === undefined || timeline.id === id));
  if (timelines.length === 0)
    throw backupNotFoundError(url, `${url} has no backup${id === undefined ? "" : ` with timeline ${id}`}`);
  const [field, value] = toTimeMs === undefined ? (["revision", toRevision] as const) : (["timeMs", toTimeMs] as const);
  const started = timelines.filter(
    (timeline) => value === undefined || timeline.uploads.some((upload) => upload.kind === "base" && upload[field] <= value),
  );
  const covering = started.filter((timeline) => value !== undefined && newestOf(timeline, field) >= value);
  const candidates = [covering, started, timelines].find((list) => list.length > 0)!;
  // The successor of a sealed cluster ties with it in revision and sequence until its first write.
  const newestFirst = candidates.toSorted((a, b) => newestOf(b, "timeMs") - newestOf(a, "timeMs"));
  const best = (by: OrderField): Timeline => newestFirst.reduce((a, b) => (newestOf(b, by) > newestOf(a, by) ? b : a));
  // A restored cluster is ahead in time, revision and sequence. One that started empty by mistake is ahead only
  // in time, and must not be chosen silently.
  const newest = best("timeMs");
  if (covering.length <= 1 && best("revision") === newest && best("sequence") === newest) return newest;
  const choices = candidates.map((timeline) => `${timeline.id} (through ${dateOf(newestOf(timeline, "timeMs")).toISOString()})`);
  throw invalidArgument("timeline", `${url} has several timelines that could be meant; choose one of ${choices.join(", ")}`);
}

function findChain(timeline: Timeline, keyId: string, { toRevision, toTimeMs, beforeEntry }: BackupTarget): Chain | undefined {
  const bases = timeline.bases(keyId);
  if (beforeEntry !== undefined) {
    const earlier = bases.findLast(({ last }) => last < beforeEntry);
    return earlier && (timeline.chainFrom(earlier).filter(({ first }) => first < beforeEntry) as Chain);
  }
  if (toRevision !== undefined) return findChainToRevision(timeline, bases, toRevision);
  const base = bases.findLast(({ timeMs }) => timeMs <= (toTimeMs ?? timeMs));
  if (base === undefined) return undefined;
  const chain = timeline.chainFrom(base);
  const tip = chain.at(-1)!;
  if (toTimeMs === undefined) return tip.last >= newestOf(timeline, "last") ? chain : undefined;
  const end = chain.findIndex(({ timeMs }) => timeMs > toTimeMs);
  if (end >= 0) return chain.slice(0, end + 1) as Chain;
  // The bases of an idle cluster have no increments between them, so their log indexes do not show a gap.
  const hasAllWrites = tip.revision >= newestOf(timeline, "revision") && tip.sequence >= newestOf(timeline, "sequence");
  return hasAllWrites || tip.timeMs === toTimeMs ? chain : undefined;
}

/**
 * Jobs can change without a new revision. A revision therefore restores the moment at which it was written, or else the earliest
 * later moment that the backup has.
 */
function findChainToRevision(timeline: Timeline, bases: readonly Upload[], toRevision: number): Chain | undefined {
  const before = bases.findLast(({ revision }) => revision < toRevision);
  const chain = before === undefined ? [] : timeline.chainFrom(before);
  const end = chain.findIndex(({ revision }) => revision >= toRevision);
  if (end >= 0) return chain.slice(0, end + 1) as Chain;
  const base = bases.find(({ revision }) => revision === toRevision);
  return base && [base];
}
