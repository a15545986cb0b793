/**
 * Seeds that once failed, with the bug that each found. Code changes alter the random draws, so a
 * seed may no longer reach its original bug, but it is still run. Each bug also has its own test
 * next to the code.
 */
import { CORRUPTIONS, FULL_MAJORITIES, MEMBERSHIP, IMPOSTORS, QUEUES, REMOVALS, RESTARTS, THIN_LINKS } from "./profiles.ts";
import type { SwarmProfile } from "./fault-plan.ts";

export interface Regression {
  readonly seed: number;
  readonly profile?: SwarmProfile;
  readonly bug: string;
}

export const REGRESSIONS: readonly Regression[] = [
  { seed: 7, bug: "read rounds postponed the heartbeat, and with it the retry of lost appends" },
  { seed: 28, bug: "a node whose last watch had ended woke itself a thousand times a second" },
  {
    seed: 30,
    bug:
      "the result of a batch that was forwarded twice was treated " +
      "as proof that the leader had received the batches in between",
  },
  { seed: 86, bug: "the leader forgot its in-flight appends when its log was discarded" },
  {
    seed: 1,
    profile: { ...MEMBERSHIP, membershipEveryMs: 50 },
    bug:
      "a member took no snapshots while it waited for one whose sender was gone, " +
      "and a new peer connection sent a probe to the start of the log",
  },
  {
    seed: 73_910_714,
    profile: IMPOSTORS,
    bug: "impostors at the addresses of two members, one after the other, made the healthy third member fail",
  },
  {
    seed: 833_807_653,
    profile: FULL_MAJORITIES,
    bug:
      "a member with space for its log, but not for the snapshot that it needed, " +
      "was not counted as full, and writes waited for it until they timed out",
  },
  {
    seed: 267_275_114,
    profile: FULL_MAJORITIES,
    bug: "the response deadline check blamed the other members for one that had failed on a full disk",
  },
  { seed: 455_501_482, bug: "the simulated operator transferred leadership to a node that had no ID yet" },
  { seed: 818_431_809, bug: "a member that had been paused reported a completed transfer to a former leader" },
  { seed: 239_746_597, bug: "the last write of a run went to an engine that was closing, and was retried forever" },
  { seed: 140_001_012, bug: "a follower kept rewriting the same snapshot, and so rejected every snapshot from its leader" },
  { seed: 1_464_469_666, bug: "a follower acknowledged entries to a deposed leader after the next leader had replaced them" },
  {
    seed: 1_839_834_803,
    profile: QUEUES,
    bug: "the simulator expected a member to stay up while its workers were draining before a shutdown",
  },
  { seed: 1_528_743_642, bug: "the simulator expected a member to stay up that found a corrupt file only after it had started" },
  { seed: 1_559_159_264, bug: "the lease check blamed a leader for a candidate that won an earlier term after a suspension" },
  {
    seed: 1_408_988_317,
    bug: "the simulated operator blamed a transfer to a leader that was deposed while its caller was paused",
  },
  { seed: 1_551_671_490, profile: RESTARTS, bug: "the lease check did not know that a restart extends a lease" },
  { seed: 1_551_671_496, profile: THIN_LINKS, bug: "the deadline of a write was shorter than the queue that its links allow" },
  { seed: 1_925_712_804, bug: "a follower installed a restarted leader's snapshot under the index of its previous one" },
  {
    seed: 1_224_824_663,
    profile: CORRUPTIONS,
    bug: "the simulated operator did not restart a member that found a corrupt file after it had started",
  },
  {
    seed: 1_224_824_707,
    profile: REMOVALS,
    bug: "a removed member never learned of its removal, because it had connected just before an election",
  },
  { seed: 1_852_740_051, bug: "a member took itself for wiped after two impostors had rejected it, seconds apart" },
  { seed: 1_929_815_128, bug: "the simulated operator blamed a transfer that succeeded just before the next one began" },
  { seed: 1_753_500_772, bug: "the simulated operator blamed a transfer to a leader that its caller did not know yet" },
  { seed: 1_753_500_806, bug: "the check of leader completeness took an entry's term for the term in which it was committed" },
];
