/** Defines the `serve` command without importing the server, which each caller loads in its own way. */
import type { CliCommand } from "../command.ts";
import { formatSettingHelp, optionKind, SETTINGS } from "../config/settings.ts";
import { version } from "./version.ts";

/** Creates the command. `run` runs the server, and `fail` logs why it failed to start. */
export function createServeCommand({ run, fail }: Required<Pick<CliCommand, "run" | "fail">>): CliCommand {
  return { spec, run: (line, io) => (line.flag("version") ? version.run(line, io) : run(line, io)), fail };
}

const spec: CliCommand["spec"] = {
  name: "serve",
  summary:
    "Run a cluster member or a single-member cluster until interrupted. Settings come from a file, the environment (D_ENGINE_..., ETCD_...) and flags.",
  positionals: [],
  options: [
    {
      name: "config-file",
      kind: "text",
      value: "FILE",
      help: "Configuration file: TOML if the name ends in .toml, otherwise YAML",
    },
    { name: "version", kind: "flag", help: "Print the version and exit", hidden: true },
    ...SETTINGS.filter(({ isSecret }) => isSecret !== true).flatMap((setting) =>
      [setting.name, ...(setting.aliases ?? [])].map((name) => ({
        name,
        kind: optionKind(setting.kind),
        help: formatSettingHelp(setting),
        hidden: setting.ignoredReason !== undefined || name !== setting.name,
        // Choices are validated later, along with settings from files and the environment.
        value: setting.value ?? setting.choices?.join("|") ?? "",
      })),
    ),
  ],
  notes: [
    "Precedence, highest first: flags, D_ENGINE_ variables, ETCD_ variables, file. docs/cli.md lists the other etcd 3.4 to 3.7 flags.",
    "D_ENGINE_JOIN_KEY and D_ENGINE_BACKUP_ENCRYPTION_KEY can hold the contents of the two key files. They have no flags.",
    "SIGINT or SIGTERM drains requests, transfers leadership and exits; a second one exits immediately. SIGHUP reloads certificates.",
  ],
};
