/** The `config` commands validate and print the settings of `serve`. */
import type * as Yaml from "yaml";
import loadPackage from "../load-package.cts";
import { OUTPUT_OPTION, defineCommand, type CliCommand, type ProcessIo, type CommandLine } from "../command.ts";
import type { EngineOptions } from "../../options/engine-options.ts";
import { givenValue, groupOf, optionValue, type OptionPath } from "../../options/option-table.ts";
import type { Config, ConfigEntry, Setting, SettingValue } from "../../options/setting.ts";
import { toSettingText } from "../../options/setting-values.ts";
import { SETTINGS } from "../../options/server-settings.ts";
import { EXIT } from "../exit.ts";
import { serve } from "./serve.ts";
import { joinLines } from "../output.ts";
import { maskPostgresPasswords } from "../../postgres/connection.ts";

const options = [...serve.options, OUTPUT_OPTION];

/**
 * Reads the settings as `serve` does: throws the error that `serve` would exit with, and prints the
 * notices that it would log.
 */
async function loadSettings(line: CommandLine, io: ProcessIo): Promise<{ config: Config; engine: EngineOptions }> {
  // Loaded lazily, so that other commands start faster.
  const { readConfig } = await import("../config/read-config.ts");
  const { config, settings, notices } = await readConfig(line, io, false);
  for (const { text } of notices) io.printStderr(text);
  return { config, engine: settings.engine };
}

/** Returns the default that applies to an option, unless its group is not in use. */
function findDefault({ option, defaultValue }: Setting, engine: EngineOptions): ConfigEntry | undefined {
  if (option === undefined || defaultValue === undefined || givenValue(engine, option) !== undefined) return undefined;
  const group = groupOf(option);
  if (group !== "" && group !== "limits" && typeof givenValue(engine, group) !== "object") return undefined;
  return { value: optionValue(engine, option as OptionPath) as SettingValue, source: "default" };
}

export const configPrint: CliCommand = defineCommand("config print", options)
  .description(
    "Print the effective settings for serve, except secrets, and the source of each. " +
      "The output can be saved as a configuration file.",
  )
  .runs(async (line, io) => {
    const { config, engine } = await loadSettings(line, io);
    const { stringify } = (loadPackage as (name: string) => unknown)("yaml") as typeof Yaml;
    const entries = SETTINGS.flatMap((setting) => {
      const { name, kind, isSecret } = setting;
      const entry = config.get(name) ?? findDefault(setting, engine);
      if (entry === undefined || isSecret === true) return [];
      const isText = kind === "text" || kind === "duration";
      return {
        name,
        source: entry.source,
        value: isText ? maskPostgresPasswords(toSettingText(setting, entry.value)) : entry.value,
      };
    });
    const lines = entries.map(({ name, value, source }) => {
      const scalar = typeof value === "object" ? value.join(",") : value;
      return `${stringify({ [name]: scalar }, { lineWidth: 0 }).trimEnd()} # ${source}`;
    });
    return { json: Object.fromEntries(entries.map(({ name, value }) => [name, value])), text: joinLines(lines) };
  });

export const configCheck: CliCommand = defineCommand("config check", options)
  .description("Validate the settings for serve.")
  .runs(async (line, io) => {
    await loadSettings(line, io);
    await io.print("ok\n");
    return EXIT.ok;
  });
