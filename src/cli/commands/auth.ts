/** `auth enable`, `auth disable` and `auth status` toggle auth and show its state. */
import { RpcError } from "../../rpc/index.ts";
import type { CliCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { withClient } from "../client.ts";
import { serverCommand } from "../connection.ts";
import { remoteCommand } from "../remote.ts";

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
