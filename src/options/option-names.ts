/** Spells an option of Engine.open for each interface that sets it. */
import { OPTION_ROWS, OPTIONS, type OptionPath } from "./option-table.ts";
import { variableName } from "./setting.ts";

/** Code, the environment, a command line, or a configuration file. */
export type OptionInterface = "option" | "variable" | "flag" | "file";

/** Returns the setting of an option, such as peer-replace-after for `peer.replaceAfterMs`, whether or not it has one. */
export function settingName(option: OptionPath): string {
  const words = option.replace(/Ms$/, "").replaceAll(/\.|(?=[A-Z])/g, "-");
  return words.toLowerCase() + (OPTIONS[option].type.isFile ? "-file" : "");
}

/**
 * Returns an option's name, such as `peer.joinKey`, D_ENGINE_PEER_JOIN_KEY, --peer-join-key-file or peer-join-key. A group
 * is spelled as its first setting, so `peer.tls` is --peer-tls-cert-file. An option that only code can set keeps its path, and so
 * does a name that is no option.
 */
export function spellOption(option: string, spelling: OptionInterface): string {
  const found = OPTION_ROWS.find(([path, { help }]) => help !== undefined && `${path}.`.startsWith(`${option}.`));
  if (found === undefined || spelling === "option") return option;
  const name = settingName(found[0]);
  if (spelling === "flag") return `--${name}${found[1].isSecret ? "-file" : ""}`;
  return spelling === "variable" ? variableName(name) : name;
}
