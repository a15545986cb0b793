/** Translates engine errors for the operator of `serve`, replacing API option names with setting names. */
import { EngineError } from "../errors.ts";
import { EXIT, ExitError, toExitError } from "./exit.ts";

const OPTION_TO_SETTING: readonly (readonly [option: RegExp, setting: string])[] = [
  [/`bootstrap`( list\b)?/g, "initial-cluster"],
  [/^bootstrap(?=:)/g, "initial-cluster"],
  [/`(join|discovery|name)`/g, "$1"],
  [/\babandonCluster: "(\w+)"/g, "--abandon-cluster=$1"],
  [/\babandonCluster\b/g, "abandon-cluster"],
  [/\brestoreTo\b/g, "restore-to"],
  [/\bifQuorumLost\b/g, "if-quorum-lost"],
  [/\bpeer\.zone\b/g, "zone"],
  [/`peer`|\bpeer\.listen\b|^peer(?=:)/g, "listen-peer-urls"],
  [/\bpeer\.advertise: "([^"]*)"/g, "initial-advertise-peer-urls=http://$1"],
  [/\bpeer\.advertise\b/g, "initial-advertise-peer-urls"],
  [/\bpeer\.joinKey\b/g, "join-key-file"],
  [/\baudit\.to\b/g, "audit-log"],
  [/\baudit\.omit\b/g, "audit-omit"],
  [/\bbackup\.url\b/g, "backup-url"],
  [/\bbackup\.encryptionKey\b/g, "backup-encryption-key-file"],
  [/\bbackup\.intervalMs\b/g, "backup-interval, in milliseconds"],
  [/\bbackup\.baseIntervalMs\b/g, "backup-base-interval, in milliseconds"],
  [/\bbackup\.synchronousForMs\b/g, "backup-synchronous-for, in milliseconds"],
  [/\bpeer\.(replace|remove)AfterMs\b/g, "$1-after, in milliseconds"],
  [/\bdataDir\b/g, "data-dir"],
  [/ifWiped: "replace"/g, "--if-wiped=replace"],
  [/\bifWiped\b/g, "if-wiped"],
  [/\bheartbeatMs\b/g, "heartbeat-interval"],
  [/\belectionTimeoutMs\b/g, "election-timeout"],
  [/\bpeer\.tls\.client\.(cert|key)\b/g, "peer-client-$1-file"],
  [/\bpeer\.tls\.(?:client\.)?ca\b/g, "peer-trusted-ca-file"],
  [/\bpeer\.tls\.(cert|key|crl)\b/g, "peer-$1-file"],
  [/\bpeer\.tls\.certUris\b/g, "peer-cert-allowed-uri"],
  [/\btls\.certUris\b/g, "client-cert-allowed-uri"],
  [/\bbootstrapToken\b/g, "initial-cluster-token"],
  [/\bauth\.signedTokens\.algorithm\b/g, "sign-method of auth-token"],
  [/\bauth\.signedTokens\.privateKey\b/g, "priv-key of auth-token"],
  [/\bauth\.signedTokens\.publicKey\b/g, "pub-key of auth-token"],
  [/\bauth\.signedTokens: privateKey or publicKey is required/g, "auth-token: priv-key or pub-key is required"],
  [/\bauth\.tokenTtlMs\b/g, "ttl of auth-token, in milliseconds"],
  [/\bauth\.oidc\.(issuer|audience)\b/g, "oidc-$1"],
  [/\bauth\.oidc\.ca\b/g, "oidc-ca-file"],
  [/\bauth\.oidc\.jwksUrl\b/g, "oidc-jwks-url"],
  [/\bauth\.oidc\.jwksFile\b/g, "oidc-jwks-file"],
  [/\bauth\.oidc\.bearerTokenFile\b/g, "oidc-bearer-token-file"],
  [/\bauth\.oidc\.allowHttp\b/g, "oidc-allow-http"],
  [/\btls\.crl\b/g, "client-crl-file"],
  [/\btls\.(cert|key)\b/g, "$1-file"],
  [/\btls\.ca\b/g, "trusted-ca-file"],
];

/** Replaces option names in `text` with the corresponding setting names. */
export function translateOptionNames(text: string): string {
  return OPTION_TO_SETTING.reduce((result, [option, setting]) => result.replace(option, setting), text);
}

/**
 * Returns the error to exit with. No request has reached the engine yet, so nothing can have been
 * applied.
 */
export function toStartupError(error: unknown): unknown {
  if (!EngineError.is(error)) return error;
  const code = error.mayHaveApplied ? EXIT.rejected : toExitError(error, false).code;
  return new ExitError(code, translateOptionNames(error.message), { cause: error });
}
