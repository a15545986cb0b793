/** The `auth` commands toggle auth, show its state, and reset the root password through a member's data directory. */
import { randomUUID } from "node:crypto";
import path from "node:path";
import { RpcError } from "../../rpc/index.ts";
import { defineCommand, OUTPUT_OPTION, type CliCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { withClient } from "../client.ts";
import { serverCommand, parseTimeoutMs } from "../connection.ts";
import { remoteCommand } from "../remote.ts";
import { writeRecoveryRequest, consumeRecoveryResponse, withdrawRecoveryRequest } from "../root-recovery.ts";
import { abortableSleep, withTimeoutSignal } from "../waiting.ts";
import { readNewPassword, PASSWORD_OPTIONS } from "./user.ts";
import { AUTH_RECOVER_TIMEOUT_MS_DEFAULT, AUTH_RECOVER_POLL_MS } from "../limits.ts";
import { toDurationText } from "../../options/setting-values.ts";

const hasMessage = (error: unknown, text: string): boolean => RpcError.is(error) && error.message.endsWith(text);

export const authCommands: readonly CliCommand[] = [
  remoteCommand("auth enable")
    .description("Enable authentication. The root user must exist, and is granted the root role.")
    .runs(async (remote) => {
      try {
        await remote.call("etcdserverpb.Auth", "AuthEnable", {});
      } catch (error) {
        if (hasMessage(error, "root user does not exist"))
          throw new ExitError(EXIT.rejected, "user root does not exist: create it with d-engine user add root");
        if (!hasMessage(error, "root user does not have root role")) throw error;
        await remote.call("etcdserverpb.Auth", "RoleAdd", { name: "root" }).catch((addError: unknown) => {
          if (!hasMessage(addError, "role name already exists")) throw addError;
        });
        await remote.call("etcdserverpb.Auth", "UserGrantRole", { user: "root", role: "root" });
        await remote.call("etcdserverpb.Auth", "AuthEnable", {});
      }
      return { json: { enabled: true }, text: "authentication enabled\n" };
    }),

  serverCommand("auth disable")
    .description("Disable authentication, giving every client full access. Users and roles are kept.")
    .runs(async (line, io) => {
      await withClient(line, io, (client, signal) => client.auth.disable({ signal }));
      return { json: { enabled: false }, text: "authentication disabled\n" };
    }),

  remoteCommand("auth status")
    .description("Show whether authentication is enabled. The auth revision increases with each change to users or roles.")
    .runs(async (remote) => {
      const { enabled, authRevision: revision } = await remote.call("etcdserverpb.Auth", "AuthStatus", {});
      return {
        json: { enabled, revision },
        text: `authentication is ${enabled ? "enabled" : "disabled"} (auth revision ${revision})\n`,
      };
    }),
];

export const authRecover: CliCommand = defineCommand("auth recover", [OUTPUT_OPTION])
  .description("Reset the root password without authenticating. Requires access to one member's data directory.")
  .notes(
    "Run as the owner of the data directory or as the superuser. The root user is created if missing and granted the root role.",
    "A running member applies the change immediately if the cluster has quorum; a stopped one does so if started within an hour.",
  )
  .requiredOption("--data-dir <directory>", "Data directory of a member run by d-engine serve")
  .addOptions(PASSWORD_OPTIONS)
  .option("--timeout <time>", `Time to wait for a running member. Default: ${toDurationText(AUTH_RECOVER_TIMEOUT_MS_DEFAULT)}`)
  .runs(async (line, io) => {
    const directory = path.resolve(line.text("data-dir")!);
    const timeoutMs = parseTimeoutMs(line, AUTH_RECOVER_TIMEOUT_MS_DEFAULT);
    // Loaded lazily, so that other commands start faster.
    const [{ readMemberIdentity }, { checkDirectoryInUse }, { hashPassword }] = await Promise.all([
      import("../../member/member-identity.ts"),
      import("../../member/directory-lock.ts"),
      import("../../client/auth/passwords.ts"),
    ]);
    if (readMemberIdentity(directory) === undefined)
      throw new ExitError(EXIT.rejected, `${directory} contains no member data, or is not readable by this user`);
    const hash = await hashPassword(await readNewPassword("root", line, io));
    if ((await checkDirectoryInUse(directory)) === undefined) {
      await writeRecoveryRequest(directory, { hash });
      const text = "member is stopped: the new root password takes effect if you start it with d-engine serve within an hour\n";
      return { json: { user: "root", applied: false }, text };
    }
    const id = randomUUID();
    await writeRecoveryRequest(directory, { hash, id });
    await waitForResponse(directory, id, withTimeoutSignal(io.signal, timeoutMs));
    return { json: { user: "root", applied: true }, text: "user root: password reset and role root granted\n" };
  });

async function waitForResponse(directory: string, id: string, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    await abortableSleep(AUTH_RECOVER_POLL_MS, signal);
    const response = await consumeRecoveryResponse(directory, id);
    if (response?.problem !== undefined)
      throw new ExitError(EXIT.mayHaveApplied, `${response.problem} (the change may have been applied)`);
    if (response !== undefined) return;
  }
  if (!(await withdrawRecoveryRequest(directory)))
    throw new ExitError(EXIT.mayHaveApplied, "the member accepted the request but did not respond: check its log");
  throw new ExitError(
    EXIT.unavailable,
    "the member did not pick up the request: its cluster has no quorum, " +
      "or it is embedded in an application, which must use engine.auth",
  );
}
