/** The `config` commands validate and print the settings of `serve`. */
import type yaml from "yaml";
import { OUTPUT_OPTION, type CliCommand, type ProcessIo, defineCommand } from "../command.ts";
import type { CommandLine } from "../command-line.ts";
import type { Config, ConfigEntry, Setting, SettingValue } from "../../engine/settings/setting.ts";
import { SETTINGS } from "../config/settings.ts";
import { EXIT } from "../exit.ts";
import { serve } from "./serve.ts";
import { resultCommand } from "../result-command.ts";

const options = [...serve.options, OUTPUT_OPTION];

/**
 * Reads the settings as `serve` does: throws the error that `serve` would exit with, and prints the
 * notices that it would log.
 */
async function loadSettings(line: CommandLine, io: ProcessIo): Promise<Config> {
  // Loaded lazily, so that other commands start faster.
  const { readConfig } = await import("../config/read-config.ts");
  const { config, notices } = await readConfig(line, io, false);
  for (const { text } of notices) io.printStderr(text);
  return config;
}

/**
 * Formats a value for a configuration file. Durations get a unit because, as in etcd, a bare number
 * in a file means nanoseconds.
 */
function toFileValue({ kind }: Setting, { value }: ConfigEntry): SettingValue {
  return kind === "duration" ? `${String(value)}ms` : value;
}

/** Returns one line of a configuration file. */
function formatFileLine(setting: Setting, entry: ConfigEntry, stringify: typeof yaml.stringify): string {
  const value = toFileValue(setting, entry);
  const scalar = typeof value === "object" ? value.join(",") : value;
  return `${stringify({ [setting.name]: scalar }, { lineWidth: 0 }).trimEnd()} # ${entry.source}\n`;
}

export const configPrint: CliCommand = resultCommand("config print", options)
  .description(
    "Print the effective settings for serve, except secrets, and the source of each. The output can be saved as a configuration file.",
  )
  .runs(async (line, io) => {
    const config = await loadSettings(line, io);
    const entries = SETTINGS.flatMap((setting): (readonly [Setting, ConfigEntry])[] => {
      const entry = config.get(setting.name);
      return entry === undefined || setting.isSecret === true ? [] : [[setting, entry]];
    });
    const { stringify } = await import("yaml");
    return {
      json: Object.fromEntries(entries.map(([setting, entry]) => [setting.name, toFileValue(setting, entry)])),
      text: entries.map(([setting, entry]) => formatFileLine(setting, entry, stringify)).join(""),
    };
  });

export const configCheck: CliCommand = defineCommand("config check", options)
  .description("Validate the settings for serve.")
  .runs(async (line, io) => {
    await loadSettings(line, io);
    await io.print("ok\n");
    return EXIT.ok;
  });
