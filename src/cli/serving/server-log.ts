/**
 * The server's own log. On a terminal it has lines for people, and otherwise one JSON object on
 * each line. It goes to standard error, unless log-outputs names another place.
 */
import { messageOf } from "../../errors.ts";
import { pino } from "pino";
import type { World } from "../command.ts";
import type { NodeConfig } from "../config/node-config.ts";
import { EXIT, ExitError } from "../exit.ts";

export type LogFields = Readonly<Record<string, string | number | boolean>>;
export type LogLevel = "debug" | "info" | "warn" | "error";
export type LogFormat = "text" | "json";

export interface ServerLog {
  readonly format: LogFormat;
  write(level: LogLevel, message: string, fields?: LogFields): void;
  /** Reopens the files, after they were moved for example. */
  reopen(): void;
}

const ORDER = ["debug", "info", "warn", "error"];

/**
 * Quotes a value that would otherwise look like another line or field. Names and reasons can come
 * from others.
 */
function fieldText(value: string | number | boolean): string {
  const text = String(value);
  return /^[^\s"=\p{C}]+$/u.test(text) ? text : JSON.stringify(text);
}

/** Throws ExitError (refused) if a file cannot be written. */
export function createServerLog(world: World, settings: Pick<NodeConfig, "logLevel" | "logFormat" | "logOutputs">): ServerLog {
  const outputs = settings.logOutputs.map((output) => openOutput(output, world));
  const writeLine = (line: string): void => {
    for (const output of outputs) output.write(line);
  };
  const reopen = (): void => {
    for (const output of outputs) output.reopen();
  };
  const format = settings.logFormat ?? formatOf(world);
  if (format === "text") {
    const least = ORDER.indexOf(settings.logLevel);
    return {
      format,
      write: (level, message, fields = {}) => {
        if (ORDER.indexOf(level) < least) return;
        const pairs = Object.entries(fields).map(([name, value]) => ` ${name}=${fieldText(value)}`);
        writeLine(`${new Date().toISOString()} ${level.padEnd(5)} ${message}${pairs.join("")}`);
      },
      reopen,
    };
  }
  const logger = pino(
    {
      level: settings.logLevel,
      // The keys are those of etcd's log, so that existing parsers and alerts work.
      base: { caller: "d-engine" },
      timestamp: () => `,"ts":"${new Date().toISOString()}"`,
      formatters: { level: (level) => ({ level }) },
      messageKey: "msg",
    },
    { write: (line: string) => writeLine(line.replace(/\n$/, "")) },
  );
  return { format, write: (level, message, fields = {}) => logger[level](fields, message), reopen };
}

/** The default format: text if a person reads, and otherwise JSON. */
function formatOf(world: World): LogFormat {
  return world.isTerminal.stderr ? "text" : "json";
}

interface LogOutput {
  write(line: string): void;
  reopen(): void;
}

/** etcd's names for standard error. A journal reads what a service writes there. */
const STANDARD_ERROR: ReadonlySet<string> = new Set(["default", "stderr", "systemd/journal"]);

function openOutput(output: string, world: World): LogOutput {
  if (STANDARD_ERROR.has(output)) return { write: (line) => world.say(line), reopen: () => {} };
  if (output === "stdout") return { write: (line) => void world.print(`${line}\n`), reopen: () => {} };
  try {
    const file = pino.destination({ dest: output, sync: true });
    // A full disk must not end the server. The error goes to standard error.
    file.on("error", (error: Error) => world.say(`the log cannot be written to ${output}: ${error.message}`));
    return { write: (line) => void file.write(`${line}\n`), reopen: () => file.reopen() };
  } catch (error) {
    throw new ExitError(EXIT.refused, `log-outputs: ${messageOf(error)}`, { cause: error });
  }
}

/**
 * Logs why a server did not start, before its settings are known. The command line or the
 * environment may ask for JSON. Returns false if they do not. Then the program prints the error as
 * text.
 */
export function logFailure(message: string, args: readonly string[], world: World): boolean {
  const [, flag] = /(?:^| )--?log-format[= ](\S+)/.exec(args.join(" ")) ?? [];
  const format = flag ?? world.environment["D_ENGINE_LOG_FORMAT"] ?? world.environment["ETCD_LOG_FORMAT"] ?? formatOf(world);
  if (format !== "json") return false;
  createServerLog(world, { logLevel: "error", logFormat: "json", logOutputs: ["stderr"] }).write("error", message);
  return true;
}
