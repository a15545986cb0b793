/** Assembles commands into a program, and runs a command line with it. */
import { CliCommand, type ProcessIo } from "./command.ts";
import { withPassword, DATA_DIR_OPTION, REQUEST_OPTIONS, dataDirOf } from "./connection.ts";
import type { ExitCode } from "./exit.ts";
import { runCommand } from "./run-command.ts";

/** Returns a root without commands. As in etcdctl, the client options may precede the command. */
export function createRoot(): CliCommand {
  return new CliCommand("")
    .description("Exit status: 0 success, 1 negative result, 2 usage error, 3 unavailable, 4 rejected, 5 may have been applied.")
    .addOptions(REQUEST_OPTIONS)
    .enablePositionalOptions();
}

/** Never rejects: errors are reported on stderr and through the exit status. */
export function runWithRoot(root: CliCommand, args: readonly string[], io: ProcessIo): Promise<ExitCode> {
  return runCommand(root, args, io, async (command, parsed) => {
    if (!command.options.includes(DATA_DIR_OPTION)) return await command.run(parsed, io);
    const line = await withPassword(parsed, io);
    const dataDir = dataDirOf(line, io.environment);
    if (dataDir === undefined) return await command.run(line, io);
    const { withDataDirectoryEndpoint } = await import("./data-directory-endpoint.ts");
    return await withDataDirectoryEndpoint(line, dataDir, (local) => command.run(local, io));
  });
}
