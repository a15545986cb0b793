/** `auth recover` gives root a new password, for somebody who can write a member's directory. */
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
    summary: "Gives root a new password without a login. It needs access to the data directory of one member.",
    words: [],
    options: [
      { name: "data-dir", kind: "text", value: "DIRECTORY", help: "The data directory of a member that d-engine serve runs" },
      ...PASSWORD_OPTIONS,
      { name: "timeout", kind: "text", value: "TIME", help: "Waits this long for a member that runs. Default: 20s" },
      OUTPUT_OPTION,
    ],
    notes: [
      "Run it as the user who owns the data, or as the system's root. The user root is added if it is missing, and gets the role root.",
      "A member that runs makes the change at once, if its cluster has a majority. One that is stopped makes it if you start it within an hour.",
    ],
  },
  run: async (line, world) => {
    const given = line.text("data-dir");
    if (given === undefined) throw usageError("--data-dir is missing");
    const directory = path.resolve(given);
    const timeoutMs = timeoutOf(line, TIMEOUT_MS);
    // These are loaded only here, so that other commands start faster.
    const [{ foundedMember }, { directoryInUse }, { hashPassword }] = await Promise.all([
      import("../../client/opening/founded-member.ts"),
      import("../../client/opening/directory-in-use.ts"),
      import("../../client/auth/passwords.ts"),
    ]);
    if (foundedMember(directory) === undefined)
      throw new ExitError(EXIT.refused, `${directory} has no data of a member, or this user may not read them`);
    const hash = await hashPassword(await newPassword("root", line, world));
    if ((await directoryInUse(directory)) === undefined) {
      await leaveRecoveryRequest(directory, { hash });
      const text = "the member is stopped: root gets the new password if you start it with d-engine serve within an hour\n";
      await printAnswer(line, world, { user: "root", applied: false }, text);
      return EXIT.done;
    }
    const id = randomUUID();
    await leaveRecoveryRequest(directory, { hash, id });
    await awaitAnswer(directory, id, withTimeLimit(world.signal, timeoutMs));
    await printAnswer(line, world, { user: "root", applied: true }, "user root has the new password, and the role root\n");
    return EXIT.done;
  },
};

async function awaitAnswer(directory: string, id: string, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    await pause(LOOK_MS, signal);
    const answer = await takeRecoveryAnswer(directory, id);
    if (answer?.problem !== undefined) throw new ExitError(EXIT.mayHaveApplied, `${answer.problem} (it may have been done)`);
    if (answer !== undefined) return;
  }
  if (!(await withdrawRecoveryRequest(directory)))
    throw new ExitError(EXIT.mayHaveApplied, "the member has taken the request, and has not answered: see its log");
  throw new ExitError(
    EXIT.unavailable,
    "the member has not taken the request: its cluster has no majority, or an application embeds it and must use engine.auth",
  );
}
