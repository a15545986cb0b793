/**
 * Seeds that once failed, with the bug that each found. Code changes alter the random draws, so a
 * seed may no longer reach its original bug, but it is still run. Each bug also has its own test
 * next to the code.
 */
import { FULL_MAJORITIES, MEMBERSHIP, STRANGERS } from "./profiles.ts";
import type { SwarmProfile } from "./fault-plan.ts";

export interface Regression {
  readonly seed: number;
  readonly profile?: SwarmProfile;
  readonly found: string;
}

export const REGRESSIONS: readonly Regression[] = [
  { seed: 7, found: "rounds of reads put off the heartbeat, and with it the retry of appends that were lost" },
  { seed: 28, found: "a node whose last watch had ended woke itself a thousand times a second" },
  {
    seed: 30,
    found: "the result of a batch that was forwarded twice was taken to show that the leader had received the batches in between",
  },
  { seed: 86, found: "the leader forgot the appends that were under way when its log was discarded" },
  {
    seed: 1,
    profile: { ...MEMBERSHIP, membershipEveryMs: 50 },
    found:
      "a member made no snapshots while it waited for one whose sender was gone, and a new link sent a probe to the beginning of the log",
  },
  {
    seed: 73_910_714,
    profile: STRANGERS,
    found: "strangers at the addresses of two members, one after the other, ended the third member, which was healthy",
  },
  {
    seed: 833_807_653,
    profile: FULL_MAJORITIES,
    found:
      "a member with space for its log, but not for the snapshot that it needed, counted as one with space, and writes waited for it until their timeout",
  },
  {
    seed: 267_275_114,
    profile: FULL_MAJORITIES,
    found: "the check for answers in time blamed the others for a member that had failed on a full disk",
  },
  { seed: 455_501_482, found: "the simulated operator moved the leadership to a node that had no id yet" },
  { seed: 818_431_809, found: "a member that had been paused said that leadership had moved to a leader of the past" },
  { seed: 239_746_597, found: "the last write of a run went to an engine that was closing, and was repeated for ever" },
  { seed: 140_001_012, found: "a follower wrote the same image again and again, and so refused each snapshot of its leader" },
];
