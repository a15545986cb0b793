#!/usr/bin/env node
/**
 * The CLI's entry point. The server starts from a single prebuilt script, which takes far less CPU
 * time to load than its modules, so this file imports nothing until it knows the command.
 */
const args = process.argv.slice(2);
const [first = ""] = args;
if (first === "serve" || (first.startsWith("-") && (await import("./config/etcd-command-line.ts")).isEtcdsCommandLine(first))) {
  await import(new URL("../serve.mjs", import.meta.url).href);
} else {
  const [{ runInProcess }, { runProgram }] = await Promise.all([import("./process-world.ts"), import("./program.ts")]);
  await runInProcess((world) => runProgram(args, world));
}
