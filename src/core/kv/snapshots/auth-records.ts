/**
 * Users, roles, authors, timestamps, session principals and unversioned scalars in the portable snapshot stream
 * (snapshots/format.ts), each stored as one JSON record.
 */
import { mapKeyToBytes, type ByteWriter } from "../../bytes.ts";
import { isCount } from "../../count.ts";
import { asciiJson, parsedFields, parseAsciiJson } from "../../ascii-json.ts";
import { isPrincipal } from "../auth/caller.ts";
import type { SnapshotView } from "../state/snapshot-view.ts";
import type { MvccStore } from "../state/mvcc-store.ts";
import { scalarsText } from "../unversioned/unversioned-store.ts";
import { TAG_AUTH } from "./format.ts";

/** Yields the JSON of every such record. */
export function* authRecordTexts(view: SnapshotView): Generator<string, undefined> {
  const { authStore, authors, times, sessions, unversioned, evictable } = view;
  yield* authStore;
  for (const page of authors) yield page();
  yield* times;
  const scalars = scalarsText(unversioned);
  if (scalars !== undefined) yield scalars;
  if (evictable !== undefined && evictable.sequence > 0) yield asciiJson({ evictableSequence: evictable.sequence });
  for (const { high, low, principal } of sessions.sessions)
    if (principal !== "") yield asciiJson({ owner: principal, high, low });
}

export function writeAuthRecord(writer: ByteWriter, text: string): void {
  writer.u32(TAG_AUTH);
  writer.bytes(mapKeyToBytes(text));
}

/** Restores one JSON record. Returns false if it is invalid. */
export function restoreAuthRecord(data: MvccStore, json: Uint8Array): boolean {
  const { authStore, authors, times, sessions, unversioned, evictable } = data;
  const parsed = parseAsciiJson(json);
  const { page, owner: principal, high, low, timeOffset, times: runs, sequence, evictableSequence } = parsedFields(parsed);
  if (evictableSequence !== undefined) return evictable.restoreSequence(evictableSequence);
  if (sequence !== undefined) return unversioned.restoreScalars(parsed);
  if (timeOffset !== undefined || runs !== undefined) return times.restore(parsed);
  if (principal === undefined) return page === undefined ? authStore.restore(parsed) : authors.restore(parsed);
  return isPrincipal(principal) && isCount(high) && isCount(low) && sessions.setPrincipal(high, low, principal);
}

/** Returns the record that names the principal of the leases that follow it. */
export function leasePrincipalText(principal: string | undefined): string {
  return asciiJson({ leasesOf: principal ?? "" });
}

/** Reads a record written by leasePrincipalText(). Returns false if the JSON is anything else. */
export function readLeasePrincipal(json: Uint8Array): string | undefined | false {
  const { leasesOf } = parsedFields(parseAsciiJson(json));
  return leasesOf === "" ? undefined : isPrincipal(leasesOf) && leasesOf;
}
