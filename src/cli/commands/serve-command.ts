/** Defines the `serve` command without importing the server, which each caller loads in its own way. */
import { Option } from "commander";
import { appendToList, type CliCommand, defineCommand } from "../command.ts";
import { SETTINGS } from "../../options/server-settings.ts";
import { version } from "./version.ts";
import type { Setting } from "../../options/setting.ts";
import { toSettingText } from "../../options/setting-values.ts";

/** Creates the command. `run` runs the server, and `fail` logs why it failed to start. */
export function createServeCommand({ run, fail }: Required<Pick<CliCommand, "run" | "fail">>): CliCommand {
  const command = defineCommand("serve")
    .description(
      "Run a cluster member or a single-member cluster until interrupted. " +
        "Settings come from a file, the environment (D_ENGINE_..., ETCD_...) and flags.",
    )
    .notes(
      "Precedence, highest first: flags, D_ENGINE_ variables, ETCD_ variables, file. " +
        "docs/reference/cli.md lists the other etcd 3.4 to 3.7 flags.",
      "D_ENGINE_PEER_JOIN_KEY and D_ENGINE_BACKUP_ENCRYPTION_KEY can hold the contents of the two key files. They have no flags.",
      "SIGINT or SIGTERM drains requests, transfers leadership and exits; " +
        "a second one exits immediately. SIGHUP reloads certificates.",
      "With --discovery, a repeated SIGTERM is ignored, and these defaults differ: --name is derived from the host name,",
      "--peer-listen is 0.0.0.0:2380, --peer-replace-after is five election timeouts, --peer-remove-after is 10m,",
      "--if-wiped is always replace, and a replica leaves when it stops, unless --leave-on-stop is false.",
    )
    .option("--config-file <file>", "Configuration file: TOML if the name ends in .toml, otherwise YAML")
    .addOption(new Option("--version").hideHelp())
    .addOptions(SETTINGS.filter(({ isSecret }) => isSecret !== true).flatMap(toOptions))
    .runs((line, io) => (line.flag("version") ? version.run(line, io) : run(line, io)));
  command.fail = fail;
  return command;
}

/** Values are validated later, along with those from files and the environment. */
function toOptions(setting: Setting): Option[] {
  const { name, aliases = [], kind, value, choices, help, defaultValue, ignoredReason } = setting;
  const placeholder = value?.toLowerCase() ?? (kind === "duration" ? "time" : "value");
  const argument = kind === "flag" ? "" : kind === "ignored" ? " [value]" : ` <${choices?.join("|") ?? placeholder}>`;
  const description = defaultValue === undefined ? help : `${help}. Default: ${toSettingText(setting, defaultValue)}`;
  return [name, ...aliases].map((each) => {
    const option = new Option(`--${each}${argument}`, description).hideHelp(ignoredReason !== undefined || each !== name);
    // With a flag for each member, the last one would otherwise start alone. Under etcd's names, the last flag wins, as in etcd.
    return each === "bootstrap" || each === "join" ? option.argParser(appendToList) : option;
  });
}
