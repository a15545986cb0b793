/** Runs `serve` without loading the CLI's other commands. */
import { createServeCommand } from "./commands/serve-command.ts";
import { runInProcess } from "./process-io.ts";
import { runCommand } from "./run-command.ts";
import { logFailure } from "./serve/server-log.ts";
import { runServe } from "./serve/run-server.ts";

export function serveMain(args: readonly string[]): Promise<void> {
  const command = createServeCommand({ run: runServe, fail: (...failure) => Promise.resolve(logFailure(...failure)) });
  // An etcd-style command line has no subcommand.
  const rest = args.slice(args[0] === "serve" ? 1 : 0);
  return runInProcess((io) => runCommand(command, rest, io));
}
