/** Explains why the last replica has stopped without a sealed backup. */
import { EngineError } from "../../errors.ts";
import { raceTimer } from "../../host/clock.ts";
import type { EngineInternals } from "../engine-internals.ts";
import { DISCOVERY_POLL_MS_MIN } from "../limits.ts";

/** Logs the failure, and returns the error for close(). Never rejects. */
export async function reportSealFailure({ context, status }: EngineInternals, reason: string): Promise<EngineError> {
  const inspect = async (): Promise<string | undefined> =>
    (await context.calls.inspect(DISCOVERY_POLL_MS_MIN).reply).inspection.backup?.error;
  const backupError = await raceTimer(context.clock, DISCOVERY_POLL_MS_MIN, inspect()).catch(() => undefined);
  const reasons = backupError === undefined ? reason : `${reason}; ${backupError}`;
  const message =
    "failed to seal the backup; keep this data directory and start a replica with it, or the last writes may be lost";
  status.log("error", message, { reason: reasons });
  // A request that is still in flight may yet complete the seal.
  return new EngineError("UNAVAILABLE", `${message}: ${reasons}`, { reason: "unsealed" }, { mayHaveApplied: true });
}
