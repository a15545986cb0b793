/** The names under which the operator of `serve` has given, or can give, each option. */
import type { OptionNames } from "../../errors.ts";
import { spellOption } from "../../options/option-names.ts";
import { OPTION_ROWS } from "../../options/option-table.ts";
import { environmentNames, findSetting } from "../../options/server-settings.ts";
import type { Config } from "../../options/setting.ts";
import { DEFAULT_SOURCE } from "./load-config.ts";

/** The settings of the options that spellOption() does not know. Most are those of serve(), and have etcd's names. */
const OTHER_SETTINGS: Readonly<Record<string, string>> = {
  "peer.tls.client.ca": "peer-tls-ca-file",
  "tls.cert": "cert-file",
  "tls.key": "key-file",
  "tls.ca": "trusted-ca-file",
  "tls.crl": "client-crl-file",
  "tls.certUris": "client-cert-allowed-uri",
  "tls.requireClientCert": "client-cert-auth",
  "auth.signedTokens": "auth-token",
  "auth.oidc.issuer": "oidc-issuer",
  "auth.oidc.audience": "oidc-audience",
  "auth.oidc.ca": "oidc-ca-file",
  "auth.oidc.jwksUrl": "oidc-jwks-url",
  "auth.oidc.jwksFile": "oidc-jwks-file",
  "auth.oidc.bearerTokenFile": "oidc-bearer-token-file",
  "auth.oidc.allowHttp": "oidc-allow-http",
  "http.allowedOrigins": "allowed-origins",
};

/** The options that are parts of one setting. */
const TOKEN_PARTS: OptionNames = {
  "auth.signedTokens.algorithm": "sign-method of auth-token",
  "auth.signedTokens.privateKey": "priv-key of auth-token",
  "auth.signedTokens.publicKey": "pub-key of auth-token",
  "auth.tokenTtlMs": "ttl of auth-token, in milliseconds",
};

/** Returns each option's flag, or the variable or the key of the configuration file if the operator has set it there. */
export function optionNamesOf(config: Config): OptionNames {
  const names = Object.entries(OTHER_SETTINGS).map(([option, setting]) => [
    option,
    nameAsGiven(config, setting) ?? `--${setting}`,
  ]);
  for (const [option] of OPTION_ROWS) {
    const flag = spellOption(option, "flag");
    // A secret is given directly, or as a file.
    const given = nameAsGiven(config, spellOption(option, "file")) ?? nameAsGiven(config, flag.slice("--".length));
    if (flag !== option) names.push([option, given ?? flag]);
  }
  return { ...Object.fromEntries(names), ...TOKEN_PARTS } as OptionNames;
}

function nameAsGiven(config: Config, setting: string): string | undefined {
  const { source = DEFAULT_SOURCE, alias = setting } = config.get(setting) ?? {};
  if (source === DEFAULT_SOURCE) return undefined;
  if (source === "flag") return `--${alias}`;
  return environmentNames(findSetting(setting)!).includes(source) ? source : alias;
}
