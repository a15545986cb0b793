/** Expected call outcomes for auth tests: "OK", or the gRPC status name and the error message. */

export const OK = "OK";
export const NO_USER = "INVALID_ARGUMENT etcdserver: user name is empty";
export const BAD_TOKEN = "UNAUTHENTICATED etcdserver: invalid auth token";
export const DENIED = "PERMISSION_DENIED etcdserver: permission denied";

export const invalid = (text: string): string => `INVALID_ARGUMENT etcdserver: ${text}`;
export const failed = (text: string): string => `FAILED_PRECONDITION etcdserver: ${text}`;

/** Returns an error as the lock and election services report it, without its code. */
export function asUnknownError(outcome: string): string {
  return outcome.replace(/^[A-Z_]+ (?=etcdserver)/, "UNKNOWN ");
}

/** Returns an error as a watch stream reports it, with Go's spelling of the code name. */
export function inBand(outcome: string): string {
  const [, code, text] = /^([A-Z_]+) (etcdserver.*)$/.exec(outcome) ?? [];
  if (code === undefined) return outcome;
  const name = code.replaceAll(/([A-Z])([A-Z]+)_?/g, (_, first: string, rest: string) => first + rest.toLowerCase());
  return `in band: rpc error: code = ${name} desc = ${text}`;
}
