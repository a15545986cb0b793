/**
 * The CLI entry point for `serve`, bundled into a single script. It references no other command,
 * because the bundler emits slower code for every module reachable through import().
 */
import { serveOf } from "../commands/serve-command.ts";
import { runInProcess } from "../process-world.ts";
import { runCommand } from "../run-command.ts";
import { logFailure } from "./server-log.ts";
import { runServe } from "./serving.ts";

const command = serveOf({ run: runServe, fail: (...failure) => Promise.resolve(logFailure(...failure)) });
// An etcd-style command line has no subcommand.
const rest = process.argv.slice(process.argv[2] === "serve" ? 3 : 2);
void runInProcess((world) => runCommand(command, rest, world));
