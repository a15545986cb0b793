/** `lock` holds a lock, optionally while running a command. */
import { constants } from "node:os";
import { printResult, type CliCommand, type ProcessIo, defineCommand } from "../../../cli/command.ts";
import { EXIT, usageError, type ExitCode } from "../../../cli/exit.ts";
import { holdUntilAborted, TTL_OPTION, withLockHold, type LockHold } from "./holding.ts";
import { REQUEST_OPTIONS } from "../../../cli/remote.ts";
import { signalCommand, spawnCommand, describeSpawnError } from "../../../cli/child-command.ts";

/** Largest accepted safety margin of `lock`: a day, beyond which a value is probably a typo. */
const LOCK_MARGIN_MS_MAX = 86_400_000;
/** The client considers a lock lost when this fraction of its TTL remains. */
const MARGIN_SHARE = 0.1;

export const lock: CliCommand = defineCommand("lock <name> [command...]", REQUEST_OPTIONS)
  .description(
    "Acquire a lock and run COMMAND while holding it. Exits with the status of COMMAND. Without COMMAND, hold the lock until interrupted.",
  )
  .notes(
    "COMMAND runs with D_ENGINE_LOCK_KEY and D_ENGINE_LOCK_TOKEN set. If the lock is lost, COMMAND receives SIGTERM a tenth of --ttl",
    "before another client can acquire the lock, and SIGKILL as soon as one can. d-engine then exits with status 4.",
    "On Windows, COMMAND and its descendants are terminated instead of receiving SIGTERM.",
  )
  .addOption(TTL_OPTION)
  .runs(async (line, io) => {
    const name = line.positional("name");
    if (name === "") throw usageError("NAME must not be empty");
    return withLockHold(line, io, { name, value: "" }, async (holding) => {
      if (line.rest.length > 0) return (await runWhileLocked(line.rest, holding, io)) as ExitCode;
      const { key, token } = holding.lock;
      await printResult(line, io, { key, token }, `${key}\n`);
      return holdUntilAborted(holding);
    });
  });

/** Runs the command while the lock is held, and resolves to its exit status. */
async function runWhileLocked(
  command: readonly string[],
  { lock: heldLock, ttlMs, signal }: LockHold,
  io: ProcessIo,
): Promise<number> {
  const [file = "", ...args] = command;
  if (signal.aborted) return EXIT.negative;
  const env = { ...io.environment, D_ENGINE_LOCK_KEY: heldLock.key, D_ENGINE_LOCK_TOKEN: String(heldLock.token) };
  const child = spawnCommand(file, args, { env, stdio: "inherit" });
  const marginMs = Math.min(ttlMs * MARGIN_SHARE, LOCK_MARGIN_MS_MAX);
  // Record when the lease expires, because remainingMs() returns 0 once the lock is lost. If this process was suspended past the
  // expiry, the command must be killed without waiting for another margin.
  let expiresAt = 0;
  const recordDeadline = (): void => {
    const remainingMs = heldLock.remainingMs();
    if (remainingMs > 0) expiresAt = performance.now() + remainingMs + marginMs;
  };
  recordDeadline();
  let timer = setInterval(recordDeadline, marginMs);
  const terminate = (): void => signalCommand(child, "SIGTERM");
  const scheduleKill = (): void => {
    clearInterval(timer);
    timer = setTimeout(() => signalCommand(child, "SIGKILL"), Math.max(0, Math.min(marginMs, expiresAt - performance.now())));
  };
  signal.addEventListener("abort", terminate);
  heldLock.signal.addEventListener("abort", scheduleKill);
  try {
    return await new Promise((resolve, reject) => {
      child.once("error", (error) => reject(usageError(describeSpawnError(file, error))));
      child.once("exit", (code, cause) => resolve(code ?? 128 + (cause === null ? 0 : constants.signals[cause])));
    });
  } finally {
    clearTimeout(timer);
    signal.removeEventListener("abort", terminate);
    heldLock.signal.removeEventListener("abort", scheduleKill);
  }
}
