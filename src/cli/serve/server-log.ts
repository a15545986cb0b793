/**
 * The server's log: human-readable lines on a terminal, and otherwise one JSON object per line.
 * Written to stderr unless log-outputs says otherwise.
 */
import { messageOf } from "../../errors.ts";
import { pino } from "pino";
import type { ProcessIo } from "../command.ts";
import type { NodeConfig } from "../config/node-config.ts";
import { EXIT, ExitError } from "../exit.ts";

export type LogFields = Readonly<Record<string, string | number | boolean>>;
export type LogLevel = "debug" | "info" | "warn" | "error";
export type LogFormat = "text" | "json";

export interface ServerLog {
  readonly format: LogFormat;
  write(level: LogLevel, message: string, fields?: LogFields): void;
  /** Reopens the log files, for example after rotation. */
  reopen(): void;
}

const LEVELS = ["debug", "info", "warn", "error"];

/** Quotes values that could pass for another line or field. Names and reasons may be untrusted input. */
function formatFieldValue(value: string | number | boolean): string {
  const text = String(value);
  return /^[^\s"=\p{C}]+$/u.test(text) ? text : JSON.stringify(text);
}

/** Throws ExitError (EXIT.rejected) if a file is not writable. */
export function createServerLog(io: ProcessIo, settings: Pick<NodeConfig, "logLevel" | "logFormat" | "logOutputs">): ServerLog {
  const outputs = settings.logOutputs.map((output) => openOutput(output, io));
  const writeLine = (line: string): void => {
    for (const output of outputs) output.write(line);
  };
  const reopen = (): void => {
    for (const output of outputs) output.reopen();
  };
  const format = settings.logFormat ?? defaultLogFormat(io);
  if (format === "text") {
    const minLevel = LEVELS.indexOf(settings.logLevel);
    return {
      format,
      write: (level, message, fields = {}) => {
        if (LEVELS.indexOf(level) < minLevel) return;
        const pairs = Object.entries(fields).map(([name, value]) => ` ${name}=${formatFieldValue(value)}`);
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

/** The default format: text on a terminal, otherwise JSON. */
function defaultLogFormat(io: ProcessIo): LogFormat {
  return io.isTerminal.stderr ? "text" : "json";
}

interface LogOutput {
  write(line: string): void;
  reopen(): void;
}

/** etcd's aliases for stderr. The systemd journal captures a service's stderr. */
const STANDARD_ERROR: ReadonlySet<string> = new Set(["default", "stderr", "systemd/journal"]);

function openOutput(output: string, io: ProcessIo): LogOutput {
  if (STANDARD_ERROR.has(output)) return { write: (line) => io.printStderr(line), reopen: () => {} };
  if (output === "stdout") return { write: (line) => void io.print(`${line}\n`), reopen: () => {} };
  try {
    const file = pino.destination({ dest: output, sync: true });
    // A full disk must not crash the server, so report the error on stderr.
    file.on("error", (error: Error) => io.printStderr(`failed to write log to ${output}: ${error.message}`));
    return { write: (line) => void file.write(`${line}\n`), reopen: () => file.reopen() };
  } catch (error) {
    throw new ExitError(EXIT.rejected, `log-outputs: ${messageOf(error)}`, { cause: error });
  }
}

/**
 * Logs a startup failure that occurred before the settings were parsed, if the command line or
 * environment selects JSON. Otherwise returns false, and the CLI prints the error as text.
 */
export function logFailure(message: string, args: readonly string[], io: ProcessIo): boolean {
  const [, flag] = /(?:^| )--?log-format[= ](\S+)/.exec(args.join(" ")) ?? [];
  const format = flag ?? io.environment["D_ENGINE_LOG_FORMAT"] ?? io.environment["ETCD_LOG_FORMAT"] ?? defaultLogFormat(io);
  if (format !== "json") return false;
  createServerLog(io, { logLevel: "error", logFormat: "json", logOutputs: ["stderr"] }).write("error", message);
  return true;
}
