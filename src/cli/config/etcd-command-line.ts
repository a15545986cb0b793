/** Recognises a command line that was written for etcd. */
import { SETTINGS } from "./settings.ts";

/**
 * Command lines for etcd, such as `etcd --name n1`, name no command. If the first option is a
 * setting of the server, `serve` is meant.
 */
export function isEtcdsCommandLine(first: string): boolean {
  const [, name] = /^--?([^=]+)/.exec(first) ?? [];
  return (
    name === "config-file" || SETTINGS.some((setting) => setting.name === name || setting.also?.includes(name ?? "") === true)
  );
}
