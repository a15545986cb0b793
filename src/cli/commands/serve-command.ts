/** The command `serve` without the code of the server, which its callers load in their own ways. */
import type { ProgramCommand } from "../command.ts";
import { helpOfSetting, optionKind, SETTINGS } from "../config/settings.ts";
import { version } from "./version.ts";

/** Returns the command. `run` runs the server, and `fail` logs why it did not start. */
export function serveOf({ run, fail }: Required<Pick<ProgramCommand, "run" | "fail">>): ProgramCommand {
  return { spec, run: (line, world) => (line.flag("version") ? version.run(line, world) : run(line, world)), fail };
}

const spec: ProgramCommand["spec"] = {
  name: "serve",
  summary:
    "Runs a member of a cluster, or a cluster of one, until a signal. Settings come from a file, the environment (D_ENGINE_..., ETCD_...) and flags.",
  words: [],
  options: [
    {
      name: "config-file",
      kind: "text",
      value: "FILE",
      help: "Reads settings from this file: TOML if its name ends in .toml, otherwise YAML",
    },
    { name: "version", kind: "flag", help: "Shows the version and does nothing else", hidden: true },
    ...SETTINGS.flatMap((setting) =>
      [setting.name, ...(setting.also ?? [])].map((name) => ({
        name,
        kind: optionKind(setting.kind),
        help: helpOfSetting(setting),
        hidden: setting.without !== undefined || name !== setting.name,
        // The choices are checked later, together with the settings from files and from the
        // environment.
        value: setting.value ?? setting.choices?.join("|") ?? "",
      })),
    ),
  ],
  notes: [
    "Flags win over D_ENGINE_ variables, these over ETCD_ variables, and these over the file. docs/cli.md also lists all other flags of etcd 3.4 to 3.7.",
    "The first SIGINT or SIGTERM lets calls under way end, hands leadership over, and closes. A second one ends the server at once. SIGHUP rereads the certificates.",
  ],
};
