/** Executes requests left by `d-engine auth recover` (root-recovery.ts). */
import { sendAuthChange } from "../../client/auth/auth-calls.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import type { AuthChange } from "../../core/kv/auth/auth-change.ts";
import { ROOT } from "../../core/kv/auth/auth-store.ts";
import { EngineError, messageOf } from "../../errors.ts";
import type { Engine } from "../../index.ts";
import { writeRecoveryResponse, consumeRecoveryRequest } from "../root-recovery.ts";
import type { ServerLog } from "./server-log.ts";
import { abortableSleep } from "../waiting.ts";
import { RECOVERY_REQUEST_POLL_MS } from "../limits.ts";

/** Timeout of each of the up to three auth changes of a recovery. Together they fit in AUTH_RECOVER_TIMEOUT_MS. */
const RECOVERY_CHANGE_TIMEOUT_MS = 5_000;

/** Polls for requests until the signal aborts. Resolves after the first poll and never rejects. */
export async function pollRecoveryRequests(
  engine: Engine,
  directory: string,
  log: ServerLog,
  signal: AbortSignal,
): Promise<void> {
  let loggedError: string | undefined;
  const poll = async (): Promise<void> => {
    // Without a leader, leave the request in place so that the command can report that nothing
    // changed.
    if (engine.state.kind === "noQuorum") return;
    try {
      await recoverRoot(engine, directory, log);
      loggedError = undefined;
    } catch (error) {
      /**
       * @message rejected auth recover request
       * @message auth recover failed
       * The reset did not complete. Fix the cause in `reason`, and run the command again.
       */
      // Don't let a file that cannot be removed flood the log.
      if (loggedError !== messageOf(error)) log.write("error", "rejected auth recover request", { reason: messageOf(error) });
      loggedError = messageOf(error);
    }
  };
  const pollLoop = async (): Promise<void> => {
    for (;;) {
      await abortableSleep(RECOVERY_REQUEST_POLL_MS, signal);
      if (signal.aborted) return;
      await poll();
    }
  };
  await poll();
  void pollLoop();
}

async function recoverRoot(engine: Engine, directory: string, log: ServerLog): Promise<void> {
  const request = await consumeRecoveryRequest(directory);
  if (request === undefined) return;
  const { hash } = request;
  const applyChange = (change: AuthChange): Promise<void> =>
    sendAuthChange(internalsOf(engine)!.context, change, { signal: undefined, timeoutMs: RECOVERY_CHANGE_TIMEOUT_MS });
  let problem: string | undefined;
  try {
    await applyChange({ kind: "addUser", user: ROOT, hash, roles: [ROOT] }).catch(async (error: unknown) => {
      if (!EngineError.is(error, "ALREADY_EXISTS")) throw error;
      await applyChange({ kind: "changePassword", user: ROOT, hash });
      await applyChange({ kind: "grantRole", user: ROOT, role: ROOT });
    });
    log.write("warn", "root password was reset by auth recover through the data directory");
  } catch (error) {
    problem = messageOf(error);
    log.write("error", "auth recover failed", { reason: problem });
  }
  await writeRecoveryResponse(directory, request, problem);
}
