/** Executes requests left by `d-engine auth recover` (root-recovery.ts). */
import { changeAccounts } from "../../client/auth/auth-calls.ts";
import { internalsOf } from "../../client/opening/engine-internals.ts";
import type { AccountChange } from "../../core/kv/accounts/account-change.ts";
import { ROOT } from "../../core/kv/accounts/accounts.ts";
import { EngineError, messageOf } from "../../errors.ts";
import type { Engine } from "../../index.ts";
import { pause } from "../pause.ts";
import { leaveRecoveryAnswer, takeRecoveryRequest } from "../root-recovery.ts";
import type { ServerLog } from "./server-log.ts";

/** Polling interval for requests, which also rate-limits attempts. */
const LOOK_MS = 1_000;
const CHANGE_MS = 5_000;

/** Polls for requests until the signal aborts. Resolves after the first poll and never rejects. */
export async function followRecoveryRequests(
  engine: Engine,
  directory: string,
  log: ServerLog,
  signal: AbortSignal,
): Promise<void> {
  let told: string | undefined;
  const look = async (): Promise<void> => {
    // Without a leader, leave the request in place so that the command can report that nothing
    // changed.
    if (engine.state.kind === "noQuorum") return;
    try {
      await recoverRoot(engine, directory, log);
      told = undefined;
    } catch (error) {
      // Don't let a file that cannot be removed flood the log.
      if (told !== messageOf(error)) log.write("error", "rejected auth recover request", { reason: messageOf(error) });
      told = messageOf(error);
    }
  };
  const lookOn = async (): Promise<void> => {
    for (await pause(LOOK_MS, signal); !signal.aborted; await pause(LOOK_MS, signal)) await look();
  };
  await look();
  void lookOn();
}

async function recoverRoot(engine: Engine, directory: string, log: ServerLog): Promise<void> {
  const request = await takeRecoveryRequest(directory);
  if (request === undefined) return;
  const { hash } = request;
  const change = (made: AccountChange): Promise<void> =>
    changeAccounts(internalsOf(engine)!.context, made, { signal: undefined, timeoutMs: CHANGE_MS });
  let problem: string | undefined;
  try {
    await change({ kind: "addUser", user: ROOT, hash, roles: [ROOT] }).catch(async (error: unknown) => {
      if (!EngineError.is(error, "ALREADY_EXISTS")) throw error;
      await change({ kind: "changePassword", user: ROOT, hash });
      await change({ kind: "grantRole", user: ROOT, role: ROOT });
    });
    log.write("warn", "root password was reset by auth recover through the data directory");
  } catch (error) {
    problem = messageOf(error);
    log.write("error", "auth recover failed", { reason: problem });
  }
  await leaveRecoveryAnswer(directory, request, problem);
}
