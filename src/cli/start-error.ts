/** Translates engine errors for the operator of `serve`, replacing API option names with setting names. */
import { MEMBER_SETTINGS } from "../options/member-settings.ts";
import { spellOption } from "../options/option-names.ts";
import { EngineError } from "../errors.ts";
import { EXIT, ExitError, toExitError } from "./exit.ts";

/** An option of Engine.open, unless its name is also an ordinary word. */
const MEMBER_OPTION = /\b(?:(?:peer|limits|history|backup|audit)(?:\.[a-zA-Z]+)+|[a-z]+(?:[A-Z][a-z]+)+)\b/g;

/** What settingName() does not cover: options with their values, and those of serve(), whose settings have etcd's names. */
const OPTION_TO_SETTING: readonly (readonly [option: RegExp, setting: string])[] = [
  [/`(bootstrap|join|discovery|name)`/g, "$1"],
  [/\babandon-cluster: "(\w+)"/g, "--abandon-cluster=$1"],
  [/`peer`|^peer(?=:)/g, "peer-listen"],
  [/\bpeer-advertise: "([^"]*)"/g, "peer-advertise=$1"],
  [/if-wiped: "replace"/g, "--if-wiped=replace"],
  [/\bpeer\.tls\.client\.ca\b/g, "peer-tls-ca-file"],
  [/\btls\.certUris\b/g, "client-cert-allowed-uri"],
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
  [/\bhttp\.allowedOrigins\b/g, "allowed-origins"],
  [/\btls\.crl\b/g, "client-crl-file"],
  [/\btls\.(cert|key)\b/g, "$1-file"],
  [/\btls\.ca\b/g, "trusted-ca-file"],
];

/** Replaces option names in `text` with the corresponding setting names. */
export function translateOptionNames(text: string): string {
  const translated = text.replaceAll(MEMBER_OPTION, (option) => {
    const names = [spellOption(option, "flag").slice(2)];
    const setting = MEMBER_SETTINGS.find(({ name, isSecret }) => names.includes(name) && isSecret !== true);
    if (setting === undefined) return option;
    // The range that follows has no unit.
    return setting.kind === "duration" && setting.bareUnitMs === undefined && text.startsWith(`${option}:`)
      ? `${setting.name}, in milliseconds`
      : setting.name;
  });
  return OPTION_TO_SETTING.reduce((result, [option, setting]) => result.replace(option, setting), translated);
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
