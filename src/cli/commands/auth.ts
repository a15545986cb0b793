/** `auth enable`, `auth disable` and `auth status` toggle auth and show its state. */
import { RpcError } from "../../rpc/index.ts";
import { printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { ASKING_OPTIONS, withRemote } from "../remote.ts";
import { accountsCommand } from "./role.ts";

const says = (error: unknown, text: string): boolean => RpcError.is(error) && error.message.endsWith(text);

const authEnable = accountsCommand(
  {
    name: "auth enable",
    summary: "Enable authentication. The root user must exist, and is granted the root role.",
    words: [],
  },
  async (remote) => {
    try {
      await remote.call("etcdserverpb.Auth", "AuthEnable", {});
    } catch (error) {
      if (says(error, "root user does not exist"))
        throw new ExitError(EXIT.refused, "user root does not exist: create it with d-engine user add root");
      if (!says(error, "root user does not have root role")) throw error;
      await remote.call("etcdserverpb.Auth", "RoleAdd", { name: "root" }).catch((refusal: unknown) => {
        if (!says(refusal, "role name already exists")) throw refusal;
      });
      await remote.call("etcdserverpb.Auth", "UserGrantRole", { user: "root", role: "root" });
      await remote.call("etcdserverpb.Auth", "AuthEnable", {});
    }
    return { json: { enabled: true }, text: "authentication enabled" };
  },
);

const authDisable = accountsCommand(
  {
    name: "auth disable",
    summary: "Disable authentication, giving every client full access. Users and roles are kept.",
    words: [],
  },
  async (remote) => {
    await remote.call("etcdserverpb.Auth", "AuthDisable", {});
    return { json: { enabled: false }, text: "authentication disabled" };
  },
);

const authStatus: ProgramCommand = {
  spec: {
    name: "auth status",
    summary: "Show whether authentication is enabled. The auth revision increases with each change to users or roles.",
    words: [],
    options: ASKING_OPTIONS,
  },
  run: (line, world) =>
    withRemote(line, world, async (remote) => {
      const { enabled, authRevision: revision } = await remote.call("etcdserverpb.Auth", "AuthStatus", {});
      await printAnswer(
        line,
        world,
        { enabled, revision },
        `authentication is ${enabled ? "enabled" : "disabled"} (auth revision ${revision})\n`,
      );
      return EXIT.done;
    }),
};

export const authCommands: readonly ProgramCommand[] = [authEnable, authDisable, authStatus];
