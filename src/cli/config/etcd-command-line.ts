/** Recognizes a command line that was written for etcd. */
import { findSetting } from "./settings.ts";

/**
 * An etcd command line, such as `etcd --name n1`, has no subcommand. If the first option is a
 * server setting, `serve` is implied. The exception is --data-dir followed by a command.
 */
export function isEtcdCommandLine(args: readonly string[]): boolean {
  const [, name, equals] = /^--?([^=]+)(=?)/.exec(args[0] ?? "") ?? [];
  if (args[0]?.startsWith("--") === true && name === "data-dir" && /^[a-z]/.test(args[equals === "" ? 2 : 1] ?? "")) return false;
  return name === "config-file" || findSetting(name ?? "") !== undefined;
}
