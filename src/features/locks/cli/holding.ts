/** Holds a lock or a leadership for the commands `lock` and `elect`. */
import { once } from "node:events";
import { Option } from "commander";
import type { Client } from "../../../client/client.ts";
import type { Leadership } from "../api.ts";
import { KEY_LOST_REASON } from "../client/candidate.ts";
import { EngineError, messageOf } from "../../../errors.ts";
import { TIMER_MS_MAX } from "../../../host/clock.ts";
import { toGrpcError, withClient } from "../../../cli/client.ts";
import { type CommandLine, parseInteger } from "../../../cli/command-line.ts";
import type { ProcessIo } from "../../../cli/command.ts";
import { EXIT, ExitError, usageError, withAuthHint, type ExitCode } from "../../../cli/exit.ts";
import { CLI_LEASE_TTL_SECONDS_DEFAULT } from "../../../cli/limits.ts";

/**
 * Timeout for the calls that `lock` and `elect` make after losing the lock. The servers are
 * probably unreachable by then, so the CLI does not wait for a full --timeout.
 */
const LOST_LOCK_CALL_TIMEOUT_MS = 500;
export const TTL_OPTION: Option = new Option(
  "--ttl <seconds>",
  "Lease TTL: how long after this process dies another can take over. Default: 10",
).argParser(parseInteger);

const NOT_RENEWED_REASON = "lease could not be renewed in time";

export interface LockHold {
  readonly lock: Leadership;
  readonly ttlMs: number;
  /** Aborted when the command is interrupted or the lock is lost. */
  readonly signal: AbortSignal;
}

/**
 * Acquires the lock, runs `use` and releases the lock. A lock is an election whose value is empty,
 * as in etcdctl. Resolves with EXIT.negative if the wait is interrupted, and rejects with an
 * ExitError if the lock is lost.
 */
export function withLockHold(
  line: CommandLine,
  io: ProcessIo,
  { name, value }: { readonly name: string; readonly value: string },
  use: (hold: LockHold) => Promise<ExitCode>,
): Promise<ExitCode> {
  const ttlMs = (line.number("ttl") ?? CLI_LEASE_TTL_SECONDS_DEFAULT) * 1_000;
  if (ttlMs < 1_000) throw usageError("--ttl must be at least 1 second");
  return withClient(
    line,
    io,
    async ({ client, timeoutMs, signal }) => {
      const election = client.election(name);
      // A campaign waits out any outage, but the command must fail if there is no quorum to begin with.
      await election.leader({ signal });
      const lock = await election.campaign({ value, ttlMs, signal }).catch((error: unknown) => {
        if (io.signal.aborted) return undefined;
        throw signal.aborted ? lostError(name, NOT_RENEWED_REASON) : error;
      });
      if (lock === undefined) return EXIT.negative;
      try {
        const code = await use({ lock, ttlMs, signal: AbortSignal.any([io.signal, lock.signal]) });
        if (lock.signal.aborted) throw lostError(name, await diagnoseLoss(client, lock));
        return code;
      } finally {
        const wasLost = lock.signal.aborted;
        await lock.resign({ timeoutMs: wasLost ? LOST_LOCK_CALL_TIMEOUT_MS : timeoutMs }).catch((error: unknown) => {
          if (!wasLost)
            io.printStderr(`failed to release ${name}, which may stay held until its lease expires: ${messageOf(error)}`);
        });
      }
    },
    { maxOutageMs: Math.min(ttlMs, TIMER_MS_MAX) },
  );
}

/** Resolves when the command is interrupted or the lock is lost. */
export async function holdUntilAborted({ signal }: LockHold): Promise<ExitCode> {
  if (!signal.aborted) await once(signal, "abort");
  return EXIT.ok;
}

function lostError(name: string, cause: string): ExitError {
  return new ExitError(EXIT.rejected, `${name} was lost: ${cause}`);
}

/** A holder does not learn why its renewals failed, so this checks whether the user still has access to the key. */
async function diagnoseLoss(client: Client, { key, signal }: Leadership): Promise<string> {
  const isDenial = (error: unknown): boolean =>
    EngineError.is(error, "PERMISSION_DENIED") || EngineError.is(error, "UNAUTHENTICATED");
  const error = await client
    .txn({ success: [{ get: key }, { delete: key }] }, { timeoutMs: LOST_LOCK_CALL_TIMEOUT_MS })
    .catch((thrown: unknown) => thrown);
  if (isDenial(error)) return `cannot renew its lease: ${withAuthHint(messageOf(toGrpcError(error)))}`;
  return messageOf(signal.reason).endsWith(KEY_LOST_REASON) ? KEY_LOST_REASON : NOT_RENEWED_REASON;
}
