#!/usr/bin/env node
/**
 * The first file of the program. A server starts from one prepared script, which takes far less
 * processor time than its modules. So this file imports nothing before it knows the command.
 */
const args = process.argv.slice(2);
const [first = ""] = args;
if (first === "serve" || (first.startsWith("-") && (await import("./config/etcd-command-line.ts")).isEtcdsCommandLine(first))) {
  await import(new URL("../serve.mjs", import.meta.url).href);
} else {
  const [{ runInProcess }, { runProgram }] = await Promise.all([import("./process-world.ts"), import("./program.ts")]);
  await runInProcess((world) => runProgram(args, world));
}
