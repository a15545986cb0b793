/** Recognizes a command line that was written for etcd. */
import { SETTINGS } from "./settings.ts";

/**
 * An etcd command line, such as `etcd --name n1`, has no subcommand. If the first option is a
 * server setting, `serve` is implied.
 */
export function isEtcdCommandLine(firstArg: string): boolean {
  const [, name] = /^--?([^=]+)/.exec(firstArg) ?? [];
  return (
    name === "config-file" || SETTINGS.some((setting) => setting.name === name || setting.aliases?.includes(name ?? "") === true)
  );
}
