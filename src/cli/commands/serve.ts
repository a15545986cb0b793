/** `serve` as one of the program's commands. serve-command.ts has its options. */
import type { ProgramCommand } from "../command.ts";
import { serveOf } from "./serve-command.ts";

export const serve: ProgramCommand = serveOf({
  run: async (line, world) => (await import("../serving/serving.ts")).runServe(line, world),
  fail: async (message, args, world) => (await import("../serving/server-log.ts")).logFailure(message, args, world),
});
