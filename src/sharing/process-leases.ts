/**
 * Releases the locks and jobs of processes that have exited. An engine gives the leases of its
 * recipes IDs with a common random prefix, and records that prefix and its process in a file. Taking
 * a lock therefore costs no extra I/O, and the record outlives a crash of all processes.
 *
 * Every failure here is safe, because the leases then expire after their TTL. It is only logged.
 */
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import type { LeaseId } from "../client/kv.ts";
import type { LogRecord } from "../client/settings.ts";
import type { Engine } from "../engine/engine.ts";
import { EngineError, messageOf } from "../errors.ts";
import { nextBackoff } from "../host/backoff.ts";
import type { Clock, Timer } from "../host/clock.ts";
import { LogRateLimiter } from "../host/log-rate-limiter.ts";
import { checkProcess, ownProcessIdentity, type ProcessIdentity } from "../host/node-process-identity.ts";
import { RUNTIME } from "../host/node-runtime.ts";
import { randomLeaseId, type Random } from "../host/random.ts";
import { EXIT_CHECK_MS_MAX, EXIT_CHECK_MS_MIN, LEASE_PREFIX_DIGITS, REVOCATIONS_IN_FLIGHT_MAX } from "./limits.ts";

const RECORD_NAME = new RegExp(`^leases-([\\da-f]{${LEASE_PREFIX_DIGITS}})\\.json$`);
const COUNTER_DIGITS = 16 - LEASE_PREFIX_DIGITS;

const recordPath = (directory: string, prefix: string): string => `${directory}/leases-${prefix}.json`;

/** One per engine. */
export class ProcessLeaseIds {
  readonly #directory: string;
  readonly #random: Random;
  readonly #log: (record: LogRecord) => void;
  readonly #prefixes: string[] = [];
  #count = 0;

  constructor(directory: string, random: Random, log: (record: LogRecord) => void) {
    this.#log = log;
    this.#directory = directory;
    this.#random = random;
    this.#addPrefix();
  }

  readonly next = (): LeaseId => {
    if (++this.#count === 16 ** COUNTER_DIGITS) {
      this.#addPrefix();
      this.#count = 1;
    }
    return this.#prefixes.at(-1)! + this.#count.toString(16).padStart(COUNTER_DIGITS, "0");
  };

  close(): void {
    for (const prefix of this.#prefixes) removeRecord(this.#directory, prefix);
  }

  #addPrefix(): void {
    const prefix = randomLeaseId(this.#random).slice(0, LEASE_PREFIX_DIGITS);
    this.#prefixes.push(prefix);
    const warn = (reason: string): void =>
      this.#log({ level: "warn", message: "if this process dies, its locks and jobs keep their TTL", fields: { reason } });
    const identity = ownProcessIdentity();
    if (identity.scope === "") return warn(`/proc cannot be read${RUNTIME === "Deno" ? " without --allow-all" : ""}`);
    try {
      writeFileSync(recordPath(this.#directory, prefix), JSON.stringify(identity), { flag: "wx", mode: 0o600 });
    } catch (error) {
      warn(messageOf(error));
    }
  }
}

interface LeaseRecord {
  readonly prefix: string;
  readonly pid: number;
  readonly state: ReturnType<typeof checkProcess>;
}

/** Runs in the process that owns the node, and is idle while no other process has a record. */
export class LeaseReaper {
  readonly #directory: string;
  readonly #client: Pick<Engine, "leases" | "state">;
  readonly #clock: Clock;
  readonly #log: (record: LogRecord) => void;
  readonly #logLimiter = new LogRateLimiter();
  #timer: Timer | undefined;
  #intervalMs = 0;
  #isSweeping = false;
  #isSweepDue = false;
  #isFirstSweep = true;
  #isClosed = false;

  constructor(directory: string, client: Pick<Engine, "leases" | "state">, clock: Clock, log: (record: LogRecord) => void) {
    this.#directory = directory;
    this.#client = client;
    this.#clock = clock;
    this.#log = log;
  }

  /** Checks now, and then at growing intervals. */
  wake(): void {
    this.#intervalMs = 0;
    this.#isSweepDue = true;
    if (!this.#isSweeping) void this.#run();
  }

  close(): void {
    this.#isClosed = true;
    this.#timer?.cancel();
  }

  async #run(): Promise<void> {
    if (this.#isClosed) return;
    this.#timer?.cancel();
    this.#isSweeping = true;
    this.#isSweepDue = false;
    const hasMore = await this.#sweep().catch((error: unknown) => this.#onFailure(error));
    this.#isSweeping = false;
    if (this.#isClosed || !(hasMore || this.#isSweepDue)) return;
    this.#intervalMs = nextBackoff(this.#intervalMs, EXIT_CHECK_MS_MIN, EXIT_CHECK_MS_MAX);
    this.#timer = this.#clock.setTimer(this.#intervalMs, () => void this.#run());
    this.#timer.unref?.();
  }

  /** Returns whether to try again. */
  #onFailure(error: unknown): boolean {
    if (this.#isClosed || EngineError.is(error, "CLOSED")) return false;
    const message = "failed to release the locks and jobs of dead processes";
    const times = this.#logLimiter.record(message, this.#clock.now());
    if (times > 0) this.#log({ level: "warn", message, fields: { reason: messageOf(error), times } });
    return EngineError.is(error);
  }

  /** Resolves with whether other processes remain to be watched. */
  async #sweep(): Promise<boolean> {
    const records = this.#readRecords();
    // Nothing will ever confirm the exit of an unknown process, so each new owner drops such records once they have no leases.
    const due = records.filter(({ state }) => state === "exited" || (state === "unknown" && this.#isFirstSweep));
    // A call that waits for a quorum would keep the process alive in spite of unref().
    const { kind } = this.#client.state;
    if (due.length > 0 && kind !== "ready" && kind !== "full") return true;
    const leases = due.length === 0 ? [] : await this.#client.leases.list();
    for (const { prefix, pid, state } of due) {
      const held = leases.filter((id) => id.startsWith(prefix));
      if (state === "unknown" && held.length > 0) continue;
      for (let i = 0; i < held.length; i += REVOCATIONS_IN_FLIGHT_MAX)
        await Promise.all(held.slice(i, i + REVOCATIONS_IN_FLIGHT_MAX).map((id) => this.#revoke(id)));
      removeRecord(this.#directory, prefix);
      if (held.length > 0)
        this.#log({
          level: "info",
          message: "released the locks and jobs of a dead process",
          fields: { pid, leases: held.length },
        });
    }
    this.#isFirstSweep = false;
    return records.some(({ pid, state }) => state === "running" && pid !== ownProcessIdentity().pid);
  }

  async #revoke(id: LeaseId): Promise<void> {
    try {
      await this.#client.leases.revoke(id);
    } catch (error) {
      if (!EngineError.is(error, "NOT_FOUND")) throw error;
    }
  }

  #readRecords(): LeaseRecord[] {
    return readdirSync(this.#directory).flatMap((name): LeaseRecord[] => {
      const prefix = RECORD_NAME.exec(name)?.[1];
      if (prefix === undefined) return [];
      try {
        const identity = JSON.parse(readFileSync(recordPath(this.#directory, prefix), "utf8")) as ProcessIdentity;
        return [{ prefix, pid: identity.pid, state: checkProcess(identity) }];
      } catch {
        // A power failure can leave the file empty.
        return [{ prefix, pid: 0, state: "unknown" }];
      }
    });
  }
}

function removeRecord(directory: string, prefix: string): void {
  try {
    rmSync(recordPath(directory, prefix), { force: true });
  } catch {
    // A later owner removes it.
  }
}
