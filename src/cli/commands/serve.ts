/** `serve` as a regular CLI command. Its options are in serve-command.ts. */
import type { CliCommand } from "../command.ts";
import { createServeCommand } from "./serve-command.ts";

export const serve: CliCommand = createServeCommand({
  run: async (line, io) => (await import("../serve/run-server.ts")).runServe(line, io),
  fail: async (message, args, io) => (await import("../serve/server-log.ts")).logFailure(message, args, io),
});
