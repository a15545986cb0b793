/** `serve` as a regular CLI command. Its options are in serve-command.ts. */
import type { ProgramCommand } from "../command.ts";
import { serveOf } from "./serve-command.ts";

export const serve: ProgramCommand = serveOf({
  run: async (line, world) => (await import("../serving/serving.ts")).runServe(line, world),
  fail: async (message, args, world) => (await import("../serving/server-log.ts")).logFailure(message, args, world),
});
