/** Loads and runs the part of the CLI that a command line needs, so that `serve` does not load the other commands. */

export async function dispatch(args: readonly string[]): Promise<void> {
  const [first = ""] = args;
  if (first === "serve" || (first.startsWith("-") && (await import("../options/server-settings.ts")).isEtcdCommandLine(args)))
    return await (await import("./serve-main.ts")).serveMain(args);
  const [{ runInProcess }, { runProgram }] = await Promise.all([import("./process-io.ts"), import("./program.ts")]);
  await runInProcess((io) => runProgram(args, io));
}
