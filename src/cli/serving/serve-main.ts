/**
 * The program when its command is `serve`. The build makes one script of this file. It names no
 * other command, because the bundler makes slower code of each module that any import() reaches.
 */
import { serveOf } from "../commands/serve-command.ts";
import { runInProcess } from "../process-world.ts";
import { runCommand } from "../run-command.ts";
import { logFailure } from "./server-log.ts";
import { runServe } from "./serving.ts";

const command = serveOf({ run: runServe, fail: (...failure) => Promise.resolve(logFailure(...failure)) });
// A command line that was written for etcd does not name the command.
const rest = process.argv.slice(process.argv[2] === "serve" ? 3 : 2);
void runInProcess((world) => runCommand(command, rest, world));
