/** `auth recover` resets the root password, given write access to a member's data directory. */
import { randomUUID } from "node:crypto";
import path from "node:path";
import { OUTPUT_OPTION, printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { pause } from "../pause.ts";
import { timeoutOf } from "../remote.ts";
import { leaveRecoveryRequest, takeRecoveryAnswer, withdrawRecoveryRequest } from "../root-recovery.ts";
import { withTimeLimit } from "../time-limit.ts";
import { newPassword, PASSWORD_OPTIONS } from "./user.ts";

const TIMEOUT_MS = 20_000;
const LOOK_MS = 50;

export const authRecover: ProgramCommand = {
  spec: {
    name: "auth recover",
    summary: "Reset the root password without authenticating. Requires access to one member's data directory.",
    words: [],
    options: [
      { name: "data-dir", kind: "text", value: "DIRECTORY", help: "Data directory of a member run by d-engine serve" },
      ...PASSWORD_OPTIONS,
      { name: "timeout", kind: "text", value: "TIME", help: "Time to wait for a running member. Default: 20s" },
      OUTPUT_OPTION,
    ],
    notes: [
      "Run as the owner of the data directory or as the superuser. The root user is created if missing and granted the root role.",
      "A running member applies the change immediately if the cluster has quorum; a stopped one does so if started within an hour.",
    ],
  },
  run: async (line, world) => {
    const given = line.text("data-dir");
    if (given === undefined) throw usageError("--data-dir is required");
    const directory = path.resolve(given);
    const timeoutMs = timeoutOf(line, TIMEOUT_MS);
    // Loaded lazily, so that other commands start faster.
    const [{ foundedMember }, { directoryInUse }, { hashPassword }] = await Promise.all([
      import("../../client/opening/founded-member.ts"),
      import("../../client/opening/directory-in-use.ts"),
      import("../../client/auth/passwords.ts"),
    ]);
    if (foundedMember(directory) === undefined)
      throw new ExitError(EXIT.refused, `${directory} contains no member data, or is not readable by this user`);
    const hash = await hashPassword(await newPassword("root", line, world));
    if ((await directoryInUse(directory)) === undefined) {
      await leaveRecoveryRequest(directory, { hash });
      const text = "member is stopped: the new root password takes effect if you start it with d-engine serve within an hour\n";
      await printAnswer(line, world, { user: "root", applied: false }, text);
      return EXIT.done;
    }
    const id = randomUUID();
    await leaveRecoveryRequest(directory, { hash, id });
    await awaitAnswer(directory, id, withTimeLimit(world.signal, timeoutMs));
    await printAnswer(line, world, { user: "root", applied: true }, "user root: password reset and role root granted\n");
    return EXIT.done;
  },
};

async function awaitAnswer(directory: string, id: string, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    await pause(LOOK_MS, signal);
    const answer = await takeRecoveryAnswer(directory, id);
    if (answer?.problem !== undefined)
      throw new ExitError(EXIT.mayHaveApplied, `${answer.problem} (the change may have been applied)`);
    if (answer !== undefined) return;
  }
  if (!(await withdrawRecoveryRequest(directory)))
    throw new ExitError(EXIT.mayHaveApplied, "the member accepted the request but did not respond: check its log");
  throw new ExitError(
    EXIT.unavailable,
    "the member did not pick up the request: its cluster has no quorum, or it is embedded in an application, which must use engine.auth",
  );
}
