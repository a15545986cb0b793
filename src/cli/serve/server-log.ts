/**
 * The server's log: human-readable lines on a terminal, and otherwise one JSON object per line.
 * Written to stderr unless log-outputs says otherwise.
 */
import type { SonicBoom } from "sonic-boom";
import { messageOf } from "../../errors.ts";
import type { ProcessIo } from "../command.ts";
import type { NodeConfig } from "../config/node-config.ts";
import { EXIT, ExitError } from "../exit.ts";
import loadPackage from "../load-package.cts";
import { escapeControlChars } from "../output.ts";
import { formatFields } from "../../client/logger.ts";
import type { LogRecord } from "../../client/settings.ts";

type LogFields = LogRecord["fields"];
type LogLevel = LogRecord["level"];
type LogFormat = "text" | "json";

export interface ServerLog {
  readonly format: LogFormat;
  write(level: LogLevel, message: string, fields?: LogFields): void;
  /** Reopens the log files, for example after rotation. */
  reopen(): void;
}

const LEVELS = ["debug", "info", "warn", "error"];

/** Throws ExitError (EXIT.rejected) if a file is not writable. */
export function createServerLog(io: ProcessIo, settings: Pick<NodeConfig, "logLevel" | "logFormat" | "logOutputs">): ServerLog {
  const outputs = settings.logOutputs.map((output) => openOutput(output, io));
  const format = settings.logFormat ?? defaultLogFormat(io);
  return {
    format,
    write: (level, message, fields = {}) => {
      if (LEVELS.indexOf(level) < LEVELS.indexOf(settings.logLevel)) return;
      const line = formatLine(format, level, message, fields);
      for (const output of outputs) output.write(line);
    },
    reopen: () => {
      for (const output of outputs) output.reopen?.();
    },
  };
}

function formatLine(format: LogFormat, level: LogLevel, message: string, fields: LogFields): string {
  const ts = new Date().toISOString();
  // The keys are those of etcd's log, so that existing parsers and alerts work.
  if (format === "json") return JSON.stringify({ level, ts, caller: "d-engine", ...fields, msg: message });
  // A message can name a queue or a limiter. Its further lines are indented, so that none can pass for a record.
  return `${ts} ${level.padEnd(5)} ${escapeControlChars(message).replaceAll("\n", "\n    ")}${formatFields(fields)}`;
}

function defaultLogFormat(io: ProcessIo): LogFormat {
  return io.isTerminal.stderr ? "text" : "json";
}

interface LogOutput {
  write(line: string): void;
  reopen?(): void;
}

/** etcd's aliases for stderr. The systemd journal captures a service's stderr. */
const STANDARD_ERROR: ReadonlySet<string> = new Set(["default", "stderr", "systemd/journal"]);

function openOutput(output: string, io: ProcessIo): LogOutput {
  if (STANDARD_ERROR.has(output)) return { write: (line) => io.printStderr(line) };
  if (output === "stdout") return { write: (line) => void io.print(`${line}\n`) };
  try {
    // Loaded lazily, because most servers log to stderr.
    const LogFile = (loadPackage as (name: string) => unknown)("sonic-boom") as typeof SonicBoom;
    const file = new LogFile({ dest: output, sync: true });
    // Lines for a pipe whose reader has exited would pile up in memory.
    let isBroken = false;
    // A full disk must not crash the server, so report the error on stderr.
    file.on("error", (error: NodeJS.ErrnoException) => {
      isBroken ||= error.code === "EPIPE";
      /**
       * @message failed to write log to
       * The server runs, but its log is incomplete. Check that file's disk.
       */
      io.printStderr(`failed to write log to ${output}: ${error.message}`);
    });
    return { write: (line) => void (isBroken || file.write(`${line}\n`)), reopen: () => void (isBroken || file.reopen()) };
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
  if (format.trim().toLowerCase() !== "json") return false;
  io.printStderr(formatLine("json", "error", message, {}));
  return true;
}
