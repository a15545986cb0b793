/** The `config` commands validate and print the settings of `serve`. */
import type * as Yaml from "yaml";
import loadPackage from "../load-package.cts";
import { OUTPUT_OPTION, defineCommand, type CliCommand, type ProcessIo, type CommandLine } from "../command.ts";
import type { Config } from "../../engine/settings/setting.ts";
import { SETTINGS } from "../config/settings.ts";
import { EXIT } from "../exit.ts";
import { serve } from "./serve.ts";
import { joinLines } from "../output.ts";
import { maskPostgresPasswords } from "../../postgres/connection.ts";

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

export const configPrint: CliCommand = defineCommand("config print", options)
  .description(
    "Print the effective settings for serve, except secrets, and the source of each. " +
      "The output can be saved as a configuration file.",
  )
  .runs(async (line, io) => {
    const config = await loadSettings(line, io);
    const { stringify } = (loadPackage as (name: string) => unknown)("yaml") as typeof Yaml;
    const entries = SETTINGS.flatMap(({ name, kind, isSecret }) => {
      const entry = config.get(name);
      if (entry === undefined || isSecret === true) return [];
      if (kind === "text") return { name, source: entry.source, value: maskPostgresPasswords(String(entry.value)) };
      // Durations get a unit because, as in etcd, a bare number in a file means nanoseconds.
      return { name, source: entry.source, value: kind === "duration" ? `${String(entry.value)}ms` : entry.value };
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
