/**
 * Reserves the revision at which a restored cluster starts, above every timeline and every earlier restore in
 * the bucket, so that no two clusters issue the same fencing token. Its sequence derives from that revision
 * (bootstrap-state.ts), so the claim covers the tokens of jobs too.
 *
 * A restore writes a claim and then lists the claims. Of two concurrent restores, at least one sees the other
 * and moves on, even on a server that ignores conditional writes. The members of one new cluster restore
 * separately, so each member may join the newest claim for that cluster once.
 */
import { createHash } from "node:crypto";
import { assert } from "../../core/assert.ts";
import { isStartRevision } from "../../core/kv/snapshots/bootstrap-state.ts";
import { SEQUENCE_BUMP_PER_REVISION } from "../../core/limits.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import { withJitter } from "../../host/time/backoff.ts";
import { randomId } from "../../host/random.ts";
import type { ListedObject } from "../buckets/bucket.ts";
import { BACKUP_RETRY_MS_MIN } from "../limits.ts";
import { highestBy, readTimelines } from "../timeline.ts";
import type { BackupReader } from "./backup-reader.ts";

/** Attempts to reserve a starting revision, each of which only a concurrent restore can defeat. */
const BACKUP_CLAIM_ATTEMPTS_MAX = 8;

export interface ClaimRequest {
  /** Identifies the new cluster: the restored state and the initial members. */
  readonly cluster: string;
  readonly member: string;
  /** The distance to keep from the highest revision, which covers the writes that were never uploaded. */
  readonly margin: number;
  /** The lowest revision for a new claim. Deriving it from the time covers clusters that are not in the bucket. */
  readonly minRevision: number;
  readonly isDryRun: boolean;
}

const PREFIX = "restores/";
const CLAIM = /^restores\/(\d{16})_([0-9a-f]{16})_([0-9a-f]{16})_[0-9a-f]{16}$/;

/** `objects` is a listing of the whole bucket. Returns the starting revision. */
export async function claimRevision(
  reader: BackupReader,
  objects: readonly ListedObject[],
  request: ClaimRequest,
): Promise<number> {
  const [cluster, member] = [request.cluster, request.member].map((text) =>
    createHash("sha256").update(text).digest("hex").slice(0, 16),
  );
  const uploads = readTimelines(objects).flatMap((timeline) => timeline.uploads);
  const sequence = highestBy(uploads, "sequence")?.sequence ?? 0;
  const highest = Math.max(highestBy(uploads, "revision")?.revision ?? 0, Math.ceil(sequence / SEQUENCE_BUMP_PER_REVISION));
  // A revision derived from the time also becomes the new sequence (isStartRevision), so it must exceed the uploaded sequence.
  const uploaded = isStartRevision(Math.max(highest + request.margin, request.minRevision))
    ? Math.max(highest, sequence)
    : highest;
  let claims = readClaims(objects);
  const isContested = (revision: number, own?: string): boolean =>
    claims.some((claim) => {
      const isSibling = claim.revision === revision && claim.cluster === cluster && claim.member !== member;
      return claim.name !== own && !isSibling && Math.abs(claim.revision - revision) < request.margin;
    });
  for (let attempt = 0; attempt < BACKUP_CLAIM_ATTEMPTS_MAX; attempt++) {
    const claimed = claims.reduce((highest, claim) => Math.max(highest, claim.revision), 0);
    const next = Math.max(Math.max(claimed, uploaded) + request.margin, request.minRevision);
    const revision = claimed > uploaded && !isContested(claimed) ? claimed : next;
    if (!Number.isSafeInteger(revision)) throw invalidArgument("bumpRevision", `is too large to add to revision ${uploaded}`);
    assert(revision >= uploaded && revision >= claimed, "a restore starts no lower than any revision in the bucket");
    if (request.isDryRun) return revision;
    const name = `${PREFIX}${String(revision).padStart(16, "0")}_${cluster}_${member}_${randomId(reader.options.random)}`;
    await reader.request((bucket) => bucket.create(name, Uint8Array.of(0x0a)));
    claims = readClaims(await reader.list(PREFIX));
    if (!isContested(revision, name)) return revision;
    // Without jitter, two restores would collide again on every attempt.
    const { clock, random } = reader.options;
    await new Promise<void>((resolve) => clock.setTimer(withJitter(BACKUP_RETRY_MS_MIN * (attempt + 1), random, 0), resolve));
    claims = readClaims(await reader.list(PREFIX));
  }
  const reason = "other restores from this backup are running; try again";
  throw new EngineError("REJECTED", `failed to reserve a starting revision: ${reason}`, { reason });
}

/** Returns the highest revision or sequence that a bucket's clusters have uploaded or claimed. */
export function findHighestToken(objects: readonly ListedObject[]): number {
  const uploads = readTimelines(objects).flatMap((timeline) => timeline.uploads);
  const claimed = readClaims(objects).reduce((highest, claim) => Math.max(highest, claim.revision), 0);
  return uploads.reduce((highest, { revision, sequence }) => Math.max(highest, revision, sequence), claimed);
}

function readClaims(
  objects: readonly ListedObject[],
): readonly { name: string; revision: number; cluster: string; member: string }[] {
  return objects.flatMap(({ name }) => {
    const [, revision, cluster, member] = CLAIM.exec(name) ?? [];
    return revision === undefined ? [] : [{ name, revision: Number(revision), cluster: cluster!, member: member! }];
  });
}
