/**
 * Implements --data-dir for the commands that contact a server. The CLI attaches to the application's
 * node and serves it to itself on a private socket, so every command works as it does over the network.
 */
import { randomUUID } from "node:crypto";
import path from "node:path";
import { privatePipePath } from "../host/ipc/node-private-pipe.ts";
import { createSocketDirectory } from "../host/ipc/node-socket-directory.ts";
import { serve } from "../server/serve.ts";
import { openGuestEngine } from "../sharing/open-guest.ts";
import { EXIT, ExitError, usageError } from "./exit.ts";
import { rmSync } from "../host/files/node-files.ts";
import type { CommandLine } from "./command.ts";
import { parseTimeoutMs } from "./connection.ts";

/** Calls `run` with a command line whose endpoint leads to the node of `dataDir`. */
export async function withDataDirectoryEndpoint<T>(
  line: CommandLine,
  dataDir: string,
  run: (line: CommandLine) => Promise<T>,
): Promise<T> {
  if (line.has("endpoints")) throw usageError("--data-dir and --endpoints cannot be used together");
  if (dataDir === "") throw usageError("--data-dir must not be empty");
  const engine = await openGuestEngine(dataDir, parseTimeoutMs(line));
  /**
   * @message no application responds on
   * No running process has opened that directory. Check the path, and run the CLI as the application's user.
   */
  if (engine === undefined)
    throw new ExitError(
      EXIT.unavailable,
      `no application responds on ${path.resolve(dataDir)}: check the path and that it is running, ` +
        "and run this command as the same user. For d-engine serve, use --endpoints",
    );
  let directory: string | undefined;
  try {
    if (process.platform !== "win32") directory = createSocketDirectory("cli.sock");
    const endpoint = `unix:${directory === undefined ? privatePipePath(randomUUID()) : path.join(directory, "cli.sock")}`;
    const server = await serve(engine, { listen: endpoint, http: false, serverThreads: 1 });
    try {
      return await run(line.with("endpoints", endpoint));
    } finally {
      await server.close({ graceMs: 0 });
    }
  } finally {
    await engine.close();
    if (directory !== undefined) rmSync(directory, { recursive: true, force: true });
  }
}
