/** Turns a driver's errors into ours. Those that waiting cannot fix are not UNAVAILABLE, and name the remedy. */
import { EngineError, messageOf } from "../errors.ts";

/** See "PostgreSQL Error Codes" in its manual. */
export const SQL_STATES = {
  readOnly: "25006",
  serializationFailure: "40001",
  insufficientPrivilege: "42501",
  undefinedColumn: "42703",
  undefinedTable: "42P01",
  lockNotAvailable: "55P03",
} as const;

/** What the drivers' errors have in common. `routine` is the server's function that raised it. */
interface DriverError {
  readonly code?: unknown;
  readonly routine?: unknown;
}

/** OpenSSL's and Node.js's codes for a certificate that no trusted CA has issued for this host. */
const UNTRUSTED_CERTIFICATE = /SELF_SIGNED|^UNABLE_TO_(?:VERIFY|GET_ISSUER)|^CERT_(?:UNTRUSTED|HAS_EXPIRED)|CERT_ALTNAME/;
/** Poolers report these with generic codes, and the drivers with none. */
const REJECTED_LOGIN = /authentication failed|no such user|tenant or user not found|password must be a|no password/i;

/** By pattern of the code and the message, the remedy for settings with which no connection can succeed. */
const SETTING_REMEDIES: readonly (readonly [RegExp, string])[] = [
  [
    UNTRUSTED_CERTIFICATE,
    "download your provider's CA certificate, and add sslrootcert=FILE to the URL or pass a pool with ssl: { ca }; " +
      "the server's certificate must also be current, and name this host",
  ],
  [
    /^28000 .*(?:no encryption|SSL off)|SSL (?:connection is )?required|connection is insecure/i,
    "add sslmode=require to the URL",
  ],
  [/not support SSL|^SSL_NOT_SUPPORTED/, "enable TLS on the server, or use sslmode=disable"],
  [/unrecognized configuration parameter|invalid value for parameter|unsupported startup parameter/, "remove it from the URL"],
];

/** Returns whether the server has rejected only the statement, so that its connection is still usable. */
export function isStatementError(error: unknown): boolean {
  return /^(?!08|57P)(?:\d[\dA-Z]|P0|XX)[\dA-Z]{3}$/.test(codeOf(error) ?? "");
}

/** Returns the SQLSTATE behind an error of Database, or else the code of the driver or the system, if any. */
export function sqlStateOf(error: unknown): string | undefined {
  return EngineError.is(error) ? codeOf(error.cause) : undefined;
}

export function codeOf(error: unknown): string | undefined {
  const { code } = (error ?? {}) as DriverError;
  return typeof code === "string" ? code : undefined;
}

export interface DatabaseErrorContext {
  /** The database's URL without secrets, and the option that named it. */
  readonly url: string;
  readonly argument: string;
  readonly mayHaveApplied: boolean;
}

/** Keeps only the message and the code, because a driver's error may refer to its settings. */
export function toDatabaseError(error: unknown, { url, argument, mayHaveApplied }: DatabaseErrorContext): EngineError {
  if (EngineError.is(error)) return error;
  const code = codeOf(error);
  // A failure to connect to several addresses has no message.
  const reason = messageOf(error) || String(code);
  const options = { cause: Object.assign(new Error(reason), { code }) };
  const message = `${url}: ${reason}`;
  const denied = (text: string): EngineError => new EngineError("PERMISSION_DENIED", text, { access: "write" }, options);
  const [, remedy] = SETTING_REMEDIES.find(([pattern]) => pattern.test(`${code} ${reason}`)) ?? [];
  if (remedy !== undefined) return new EngineError("INVALID_ARGUMENT", `${message}; ${remedy}`, { argument, reason }, options);
  if (code === SQL_STATES.readOnly)
    return (error as DriverError).routine === "PreventCommandDuringRecovery"
      ? denied(`${url} is a standby; use the address of the primary`)
      : denied(`${url} is read-only (${reason}); check its address, and whether your provider has made it so for a full disk`);
  if (code === "28000" || code === "28P01" || code === SQL_STATES.insufficientPrivilege || REJECTED_LOGIN.test(reason))
    return denied(message);
  if (code === "3D000" || reason.startsWith("no such database"))
    return new EngineError("NOT_FOUND", message, { resource: "backup", id: url }, options);
  if (code === "53100") return new EngineError("NO_SPACE", message, { resource: "disk", used: 0, max: 0 }, options);
  if (code === "0A000" || code === "42883")
    return new EngineError("UNSUPPORTED", message, { feature: reason, server: url }, options);
  return new EngineError("UNAVAILABLE", message, { reason: "noEndpoint" }, { ...options, mayHaveApplied });
}
