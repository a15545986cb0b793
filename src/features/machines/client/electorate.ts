/**
 * Who votes on a check, and what the votes say. Only a majority of the processes that hold a state decides, however long the
 * others take. A process leaves the electorate by closing the machine, losing its lease, or being outvoted.
 *
 * Processes whose commands have different sources may or may not compute the same, so they are *rivals*. While there are any,
 * a result is returned only after a verdict has confirmed it. A newcomer must not outvote what was returned before it came:
 *
 * 1. It registers, loads the state, finds an older rival, and publishes that it is "joining".
 * 2. Another process appends a check that is marked `hasRivals`. Every process holds back the results of later commands.
 * 3. The verdict, on which the newcomer has no vote, settles all earlier commands. If it agrees, the newcomer serves.
 *
 * Other processes take the same precautions for a limited time (command-probation.ts).
 */
import type { Revision } from "../../../client/kv.ts";
import type { EntryPosition } from "./machine-log.ts";
import type { ProcessRegistry, RegisteredProcess } from "./process-registry.ts";

/** `digest` is undefined if everybody has voted, and there is no majority. */
export interface Tally {
  readonly digest: string | undefined;
  readonly voters: readonly string[];
}

function isVoter({ status, hasServed }: RegisteredProcess): boolean {
  return status === "serving" || (status === "loading" && hasServed === true);
}

/** Returns their sessions in order. A process that has registered after the store's `revision` has no vote on a check there. */
export function votersOf({ processes }: ProcessRegistry, revision: Revision = Number.POSITIVE_INFINITY): string[] {
  return [...processes].flatMap(([session, each]) => (isVoter(each) && each.registeredAt < revision ? [session] : [])).toSorted();
}

/** Returns undefined while the missing votes matter. `own` is the vote of the process that counts. */
export function countVotes(
  registry: ProcessRegistry,
  own: EntryPosition & { readonly session: string; readonly digest: string },
): Tally | undefined {
  if (registry.revision < own.storeRevision) return undefined;
  const voters = [...new Set([...votersOf(registry, own.storeRevision), own.session])].toSorted();
  const votes = voters.map((session) => (session === own.session ? own : registry.processes.get(session)!.vote));
  const digests = votes.flatMap((vote) => (vote?.revision === own.revision ? [vote.digest] : []));
  const digest = digests.find((each) => digests.filter((other) => other === each).length > voters.length / 2);
  return digest !== undefined || digests.length === voters.length ? { digest, voters } : undefined;
}

/** Returns the other processes that have other commands for `version` than those with the hash `source`. */
export function rivalsOf({ others }: ProcessRegistry, version: number, source: string): RegisteredProcess[] {
  return others.filter(({ status, sources }) => status !== "stuck" && (sources?.[version] ?? source) !== source);
}
