/** The `config` commands validate and print the settings of `serve`. */
import type yaml from "yaml";
import { isJson, OUTPUT_OPTION, type ProgramCommand, type World } from "../command.ts";
import type { CommandLine } from "../command-line.ts";
import type { Config, Given, SettingValue } from "../config/load-config.ts";
import { SETTINGS, type Setting } from "../config/settings.ts";
import { EXIT } from "../exit.ts";
import { serve } from "./serve.ts";

const options = [...serve.spec.options, OUTPUT_OPTION];

/**
 * Reads the settings as `serve` does: throws the error that `serve` would exit with, and prints the
 * notices that it would log.
 */
async function read(line: CommandLine, world: World): Promise<Config> {
  // Loaded lazily, so that other commands start faster.
  const { readConfig } = await import("../config/read-config.ts");
  const { config, remarks } = await readConfig(line, world, false);
  for (const { text } of remarks) world.say(text);
  return config;
}

/**
 * Formats a value for a configuration file. Durations get a unit because, as in etcd, a bare number
 * in a file means nanoseconds.
 */
function fileValue({ kind }: Setting, { value }: Given): SettingValue {
  return kind === "duration" ? `${String(value)}ms` : value;
}

/** Returns one line of a configuration file. */
function fileLine(setting: Setting, given: Given, stringify: typeof yaml.stringify): string {
  const value = fileValue(setting, given);
  const shown = typeof value === "object" ? value.join(",") : value;
  return `${stringify({ [setting.name]: shown }, { lineWidth: 0 }).trimEnd()} # ${given.source}\n`;
}

export const configPrint: ProgramCommand = {
  spec: {
    name: "config print",
    summary: "Print the effective settings for serve and the source of each. The output can be saved as a configuration file.",
    words: [],
    options,
  },
  run: async (line, world) => {
    const config = await read(line, world);
    const given = SETTINGS.flatMap((setting): (readonly [Setting, Given])[] => {
      const its = config.get(setting.name);
      return its === undefined ? [] : [[setting, its]];
    });
    if (isJson(line, world))
      await world.print(
        `${JSON.stringify(Object.fromEntries(given.map(([setting, its]) => [setting.name, fileValue(setting, its)])))}\n`,
      );
    else {
      const { stringify } = await import("yaml");
      await world.print(given.map(([setting, its]) => fileLine(setting, its, stringify)).join(""));
    }
    return EXIT.done;
  },
};

export const configCheck: ProgramCommand = {
  spec: { name: "config check", summary: "Validate the settings for serve.", words: [], options },
  run: async (line, world) => {
    await read(line, world);
    await world.print("ok\n");
    return EXIT.done;
  },
};
