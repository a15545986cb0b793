/**
 * Numbers the runs of a member in the ledger. Each start claims the number after the one on its disk, so of a data directory and
 * its copies, only one can continue the series.
 */
import { EngineError } from "../../errors.ts";
import { randomId, type Random } from "../../host/random.ts";
import type { Ledger, MemberRun } from "./ledger.ts";

/** Returns whether another start has taken this run's number, or the next. Rejects as the ledger does. */
export async function isSuperseded(ledger: Ledger, run: MemberRun): Promise<boolean> {
  const [own, next] = await Promise.all([
    run.number === 0 ? undefined : ledger.readRun(run),
    ledger.readRun({ ...run, number: run.number + 1 }),
  ]);
  return next !== undefined || (own ?? run.nonce) !== run.nonce;
}

/**
 * Returns whether the run on a disk is still its member's last. That run may have crashed before its claim, so the claim is
 * completed first. Otherwise the series would have a gap, and an earlier run would not see that it has a successor.
 */
export async function isLastRun(ledger: Ledger, run: MemberRun): Promise<boolean> {
  const [isOwn, next] = await Promise.all([
    run.number === 0 || ledger.readRun(run).then((nonce) => (nonce === undefined ? ledger.claimRun(run) : nonce === run.nonce)),
    ledger.readRun({ ...run, number: run.number + 1 }),
  ]);
  return isOwn && next === undefined;
}

/** Returns the run after `last`, or undefined if a twin has claimed it. This process's node must have the directory open. */
export async function claimNextRun(
  ledger: Ledger,
  directory: { saveRun(run: MemberRun): void },
  last: MemberRun,
  random: Random,
): Promise<MemberRun | undefined> {
  const run = { ...last, number: last.number + 1, nonce: randomId(random) };
  try {
    directory.saveRun(run);
  } catch (error) {
    // A full disk must not keep a member from starting. It continues its last run, and still notices a copy that starts.
    if (EngineError.is(error, "NO_SPACE")) return last;
    throw error;
  }
  return (await ledger.claimRun(run)) ? run : undefined;
}
