/** Adapts the application's logger, whatever its interface, to a function that takes records. */

export interface LogRecord {
  readonly level: "debug" | "info" | "warn" | "error";
  readonly message: string;
  readonly fields: Readonly<Record<string, string | number | boolean>>;
}

/**
 * An application's logger, such as pino's, Fastify's, Nest's or `console`. A logger with pino's interface receives the message,
 * and the fields under the key `dEngine`. Any other receives one line of text.
 */
export type Logger = {
  debug?(message: string): unknown;
  warn(message: string): unknown;
  error(message: string): unknown;
} & ({ info(message: string): unknown } | { log(message: string): unknown });

/** A logger, or a function that receives each record. `console.log` receives one line of text instead. */
export type LogOption = Logger | ((record: LogRecord) => void);

type Methods = Partial<Record<LogRecord["level"] | "log" | "child", (...args: readonly unknown[]) => unknown>>;

/** A function can be a logger too, as is Nest's class with its static methods. */
function isLogger(value: unknown): value is Logger {
  const { info, log, warn, error } = (value ?? {}) as Methods;
  return [info ?? log, warn, error].every((method) => typeof method === "function");
}

export const isLogOption = (value: unknown): value is LogOption => typeof value === "function" || isLogger(value);

/** The function returns what the logger returns, which may be a promise that rejects. */
export function toLogFunction(log: LogOption): (record: LogRecord) => unknown {
  if (isLogger(log)) return (record) => writeRecord(log as Methods, record);
  // Given a record, these would print an object over several lines.
  const { log: print, info, warn, error, debug } = console;
  if (![print, info, warn, error, debug].includes(log)) return log;
  return (record) => (log as typeof print)(formatLine(`d-engine ${record.level}`, record));
}

function writeRecord(logger: Methods, record: LogRecord): unknown {
  const { level, message, fields } = record;
  // Nest's name for info is log, and its loggers need not have debug.
  const method = (logger[level] ?? logger.info ?? logger.log)!;
  // winston also has child(), but takes the message first. The key keeps a field such as pid from shadowing the logger's own.
  if (logger.child !== undefined && logger.log === undefined) return method.call(logger, { dEngine: fields }, message);
  return method.call(logger, formatLine(logger === (console as Methods) ? `d-engine ${level}` : "d-engine", record));
}

function formatLine(prefix: string, { message, fields }: LogRecord): string {
  const escape = (char: string): string => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return `${prefix}: ${message.replaceAll("\n", "\\n")}${formatFields(fields)}`.replaceAll(/[\p{Cc}\p{Zl}\p{Zp}]/gu, escape);
}

/** Returns " name=value" for each field. Quotes values that could pass for another line or field, since they may be untrusted. */
export function formatFields(fields: LogRecord["fields"]): string {
  const quote = (text: string): string => (/^[^\s"=\p{C}]+$/u.test(text) ? text : JSON.stringify(text));
  return Object.entries(fields)
    .map(([name, value]) => ` ${name}=${quote(String(value))}`)
    .join("");
}
