/** Loads and runs the part of the CLI that a command line needs, so that `serve` does not load the other commands. */

export async function dispatch(args: readonly string[]): Promise<void> {
  const [first = ""] = args;
  if (first === "serve" || (first.startsWith("-") && (await import("../options/server-settings.ts")).isEtcdCommandLine(args)))
    return await (await import("./serve-main.ts")).serveMain(args);
  await (await import("./client-main.ts")).clientMain(args);
}
