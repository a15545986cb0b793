/** `lock` and `elect` hold a lock or a leadership, and `elect --listen` observes an election. */
import { once } from "node:events";
import type { Client } from "../../../client/client.ts";
import type { Election, Leadership, Lock } from "../api.ts";
import { KEY_LOST_REASON, KeyLostError } from "../client/candidate.ts";
import { EngineError, messageOf } from "../../../errors.ts";
import { TIMER_MS_MAX } from "../../../host/time/clock.ts";
import {
  toGrpcError,
  withClient,
  TTL_OPTION,
  untilInterrupted,
  TTL_SECONDS_DEFAULT,
  type ClientUse,
} from "../../../cli/client.ts";
import { printResult, type CommandLine, type ProcessIo, type CliCommand, type CommandOutcome } from "../../../cli/command.ts";
import { EXIT, ExitError, usageError, withAuthHint, type ExitCode } from "../../../cli/exit.ts";
import { constants } from "node:os";
import { ChildCommand, describeSpawnError } from "../../../cli/child-command.ts";
import { jsonBytes, formatPair } from "../../../cli/output.ts";
import { serverCommand, parseTimeoutMs } from "../../../cli/connection.ts";

/**
 * Timeout for the calls that `lock` and `elect` make after losing the lock. The servers are
 * probably unreachable by then, so the CLI does not wait for a full --timeout.
 */
const LOST_LOCK_CALL_TIMEOUT_MS = 500;
/** Largest accepted safety margin of `lock`: a day, beyond which a value is probably a typo. */
const LOCK_MARGIN_MS_MAX = 86_400_000;
/** The client considers a lock lost when this fraction of its TTL remains. */
const MARGIN_SHARE = 0.1;
const NOT_RENEWED_REASON = "lease could not be renewed in time";

interface LockHold {
  readonly lock: Lock | Leadership;
  readonly ttlMs: number;
  /** Aborted when the command is interrupted or the lock is lost. */
  readonly signal: AbortSignal;
}

export const lockCommand: CliCommand = serverCommand("lock <name> [command...]")
  .description(
    "Acquire a lock and run COMMAND while holding it. Exits with the status of COMMAND. Without COMMAND, hold the lock " +
      "until interrupted.",
  )
  .notes(
    "COMMAND runs with D_ENGINE_LOCK_KEY and D_ENGINE_LOCK_TOKEN set. The lock is held until its background processes have",
    "exited too, except for daemons. A signal that would end d-engine sends SIGTERM to them all, and a second one kills them.",
    "In a terminal, Ctrl-C is left to COMMAND, so that a shell or a REPL keeps running.",
    "If the lock is lost, they receive SIGTERM a tenth of --ttl before another client can acquire it, and SIGKILL as soon as",
    "one can. d-engine then exits with status 4. On Windows, they are terminated instead of receiving SIGTERM.",
  )
  .option("--try", "Exit with status 1 at once if another client holds the lock")
  .option("--wait <time>", "Exit with status 1 if the lock is not free within this time. Default: no limit")
  .addOption(TTL_OPTION)
  .runs(async (line, io) => {
    const name = line.nonEmptyPositional("name");
    if (line.flag("try") && line.text("wait") !== undefined) throw usageError("--try cannot be used with --wait");
    const waitMs = line.flag("try") ? 0 : line.durationMs("wait");
    return withLockHold(line, io, { name, value: "", waitMs }, async (holding) => {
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
  const [file = ""] = command;
  if (signal.aborted) return EXIT.negative;
  const env = { ...io.environment, D_ENGINE_LOCK_KEY: heldLock.key, D_ENGINE_LOCK_TOKEN: String(heldLock.token) };
  using program = new ChildCommand(command, { env, stdio: "inherit" });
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
  const terminate = (): void => program.kill("SIGTERM");
  const scheduleKill = (): void => {
    clearInterval(timer);
    timer = setTimeout(() => program.kill("SIGKILL"), Math.max(0, Math.min(marginMs, expiresAt - performance.now())));
  };
  signal.addEventListener("abort", terminate);
  heldLock.signal.addEventListener("abort", scheduleKill);
  try {
    const status = await waitForExit(program, file, io);
    // A shell's background jobs ignore the keyboard's signals.
    const wasInterrupted = program.process.signalCode === "SIGINT" || program.process.signalCode === "SIGQUIT";
    if (wasInterrupted && !signal.aborted) terminate();
    await program.waitForDescendants((pids) => {
      if (!signal.aborted && !wasInterrupted)
        io.printStderr(`d-engine: holding the lock for the background processes of ${file}: ${pids.join(" ")}`);
    });
    return status;
  } finally {
    clearTimeout(timer);
    signal.removeEventListener("abort", terminate);
    heldLock.signal.removeEventListener("abort", scheduleKill);
  }
}

/** Resolves with the exit status, in the shell's convention. */
async function waitForExit(program: ChildCommand, file: string, { isTerminal }: ProcessIo): Promise<number> {
  using _keyboard = isTerminal.stdin || isTerminal.stdout ? program.yieldKeyboardSignals() : undefined;
  return await new Promise<number>((resolve, reject) => {
    program.process.once("error", (error) => reject(usageError(describeSpawnError(file, error))));
    program.process.once("exit", (code, cause) => resolve(code ?? 128 + (cause === null ? 0 : constants.signals[cause])));
  });
}

export const electCommand: CliCommand = serverCommand("elect <election> [value]")
  .description(
    "Campaign in ELECTION and lead until interrupted. Reports when elected, and publishes VALUE to observers. With " +
      "--listen, only observe the election.",
  )
  .option("-l, --listen", "Print the current leader and each leader change")
  .addOption(TTL_OPTION)
  .runs(async (line, io) => {
    const name = line.nonEmptyPositional("election");
    const value = line.optionalPositional("value");
    if (line.flag("listen") && value !== undefined) throw usageError("VALUE cannot be used with --listen");
    if (!line.flag("listen") && value === undefined)
      throw usageError("missing argument VALUE, which observers see while this process is the leader");
    if (value === undefined)
      return untilInterrupted(line, io, (client, signal) => observe(client.election(name), signal, line, io));
    return withLockHold(line, io, { name, value }, async (holding) => {
      const { key, token } = holding.lock;
      await printResult(line, io, { key, value, token }, `${key}\n${value}\n`);
      return holdUntilAborted(holding);
    });
  });

async function observe(election: Election, signal: AbortSignal, line: CommandLine, io: ProcessIo): Promise<ExitCode> {
  // An observer waits out any outage, but the command must fail if there is no quorum to begin with.
  await election.leader({ signal });
  for await (const kv of election.watchLeader({ signal }))
    if (kv !== undefined)
      await printResult(line, io, { key: jsonBytes(kv.keyBytes), value: jsonBytes(kv.value) }, formatPair(kv.keyBytes, kv.value));
  return EXIT.ok;
}

/**
 * Acquires the lock, runs `use` and releases the lock. A lock is an election whose value is empty,
 * as in etcdctl. Resolves with EXIT.negative if the wait is interrupted, and rejects with an
 * ExitError if the lock is lost.
 */
function withLockHold(
  line: CommandLine,
  io: ProcessIo,
  { name, value, waitMs }: { readonly name: string; readonly value: string; readonly waitMs?: number | undefined },
  use: (hold: LockHold) => Promise<ExitCode>,
): Promise<CommandOutcome> {
  const ttlMs = (line.number("ttl") ?? TTL_SECONDS_DEFAULT) * 1_000;
  if (ttlMs < 1_000) throw usageError("--ttl must be at least 1 second");
  const hold: ClientUse = async (client, signal) => {
    const election = client.election(name);
    // A campaign waits out any outage, but the command must fail if there is no quorum to begin with.
    await election.leader({ signal });
    const options = { leaseTtlMs: ttlMs, signal };
    const acquiring = waitMs === 0 ? client.tryLock(name, options) : election.campaign({ ...options, value, timeoutMs: waitMs });
    const lock = await acquiring.catch((error: unknown) => {
      if (io.signal.aborted || (EngineError.is(error, "TIMEOUT") && error.details.waitedFor === "lock")) return undefined;
      throw signal.aborted ? lostError(name, NOT_RENEWED_REASON) : error;
    });
    if (lock === undefined && io.signal.aborted) return EXIT.negative;
    if (lock === undefined) throw new ExitError(EXIT.negative, `${name} is held by another client`);
    try {
      const code = await use({ lock, ttlMs, signal: AbortSignal.any([io.signal, lock.signal]) });
      if (lock.signal.aborted) throw lostError(name, await diagnoseLoss(client, lock));
      return code;
    } finally {
      const wasLost = lock.signal.aborted;
      const release = "resign" in lock ? lock.resign : lock.release;
      await release({ timeoutMs: wasLost ? LOST_LOCK_CALL_TIMEOUT_MS : parseTimeoutMs(line) }).catch((error: unknown) => {
        if (!wasLost)
          io.printStderr(`failed to release ${name}, which may stay held until its lease expires: ${messageOf(error)}`);
      });
    }
  };
  return withClient(line, io, hold, { maxOutageMs: Math.min(ttlMs, TIMER_MS_MAX) });
}

/** Resolves when the command is interrupted or the lock is lost. */
async function holdUntilAborted({ signal }: LockHold): Promise<ExitCode> {
  if (!signal.aborted) await once(signal, "abort");
  return EXIT.ok;
}

function lostError(name: string, cause: string): ExitError {
  return new ExitError(EXIT.rejected, `${name} was lost: ${cause}`);
}

/** A holder does not learn why its renewals failed, so this checks whether the user still has access to the key. */
async function diagnoseLoss(client: Client, { key, signal }: Lock | Leadership): Promise<string> {
  const isDenial = (error: unknown): boolean =>
    EngineError.is(error, "PERMISSION_DENIED") || EngineError.is(error, "UNAUTHENTICATED");
  const error = await client
    .txn({ success: [{ get: key }, { delete: key }] }, { timeoutMs: LOST_LOCK_CALL_TIMEOUT_MS })
    .catch((thrown: unknown) => thrown);
  if (isDenial(error)) return `cannot renew its lease: ${withAuthHint(messageOf(toGrpcError(error)))}`;
  return signal.reason instanceof KeyLostError ? KEY_LOST_REASON : NOT_RENEWED_REASON;
}
