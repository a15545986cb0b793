#!/usr/bin/env node
/**
 * The CLI's entry point. Everything else is imported dynamically, so that it loads after the compile
 * cache is enabled, and so that `serve` does not load the other commands.
 */
import { enableCompileCache } from "./compile-cache.ts";

enableCompileCache();
const args = process.argv.slice(2);
const [first = ""] = args;
if (first === "serve" || (first.startsWith("-") && (await import("./config/settings.ts")).isEtcdCommandLine(args))) {
  const { serveMain } = await import("./serve-main.ts");
  await serveMain(args);
} else {
  const [{ runInProcess }, { runProgram }] = await Promise.all([import("./process-io.ts"), import("./program.ts")]);
  await runInProcess((io) => runProgram(args, io));
}
