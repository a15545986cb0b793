/**
 * Releases the locks and tasks of processes that have exited. The lease IDs of an engine's features are a
 * counter, encrypted so that no user can predict and occupy them. One file records the secret and the
 * process. Taking a lock therefore costs no extra I/O, and the record outlives a crash of all processes.
 *
 * Every failure here is safe, because the leases then expire after their TTL. It is only logged.
 */
import { readdirSync } from "node:fs";
import { assert } from "../core/assert.ts";
import type { LeaseId } from "../client/kv.ts";
import type { StatusTracker } from "../client/cluster/status-tracker.ts";
import { wordsToHex } from "../core/bytes.ts";
import { SpeckCipher } from "../core/kv/auth/speck-cipher.ts";
import { leaseHigh, leaseLow } from "../core/kv/table/lease-id.ts";
import { EngineError, messageOf } from "../errors.ts";
import { nextBackoff } from "../host/time/backoff.ts";
import type { Timer } from "../host/time/clock.ts";
import { LogRateLimiter } from "../host/telemetry/log-rate-limiter.ts";
import { checkLivenessSocket, openLivenessSocket, type LivenessSocket } from "../host/ipc/node-liveness-socket.ts";
import {
  checkProcess,
  ownProcessIdentity,
  type ProcessIdentity,
  type ProcessState,
} from "../host/process/node-process-identity.ts";
import { RUNTIME } from "../host/node-runtime.ts";
import { randomSecret, type Random } from "../host/random.ts";
import { readFileSync, rmSync } from "../host/files/node-files.ts";
import { bestEffort } from "../host/best-effort.ts";
import { writeForOwner } from "../host/files/node-file-owner.ts";
import type { RunningNode } from "../member/running-node.ts";
import { EXIT_CHECK_MS_MIN, EXIT_CHECK_MS_MAX } from "./limits.ts";

/**
 * Counter values that a process encrypts under one secret. An unrelated lease ID decrypts to one of
 * them with probability 2^-40.
 */
const LEASE_IDS_PER_SECRET = 2 ** 24;
/** Maximum number of concurrent revocations, so that they leave capacity for the application's calls. */
const REVOCATIONS_IN_FLIGHT_MAX = 256;
const RECORD_NAME = /^leases-([\da-f]{32})$/;

const recordName = (secret: string): string => `leases-${secret}`;

/** Every user can see a socket's name, so it must not reveal the secret. The name encrypts a block that no lease ID uses. */
function socketName(secret: string): string {
  const { high, low } = new SpeckCipher(secret).encrypt(1, 0);
  return `alive-${wordsToHex(high, low)}.sock`;
}

interface StoredRecord extends ProcessIdentity {
  /** The identity of the process's liveness socket, if it has one. */
  readonly socket?: string | undefined;
}

/** One per engine. */
export class ProcessLeaseIds {
  readonly #directory: string;
  readonly #random: Random;
  readonly #status: StatusTracker;
  readonly #secrets: string[] = [];
  readonly #sockets: LivenessSocket[] = [];
  #cipher: SpeckCipher;
  #count = 0;

  constructor(directory: string, random: Random, status: StatusTracker) {
    this.#status = status;
    this.#directory = directory;
    this.#random = random;
    this.#cipher = this.#addSecret();
  }

  next(): LeaseId {
    for (;;) {
      if (this.#count === LEASE_IDS_PER_SECRET) {
        this.#cipher = this.#addSecret();
        this.#count = 0;
      }
      assert(this.#count < LEASE_IDS_PER_SECRET, "the reaper recognizes every ID that is issued");
      const { high, low } = this.#cipher.encrypt(0, this.#count++);
      // etcd's clients expect a positive ID, so skip the half of the blocks that are not positive.
      if (high > 0 && high < 2 ** 31) return wordsToHex(high, low);
    }
  }

  close(): void {
    for (const secret of this.#secrets) removeRecord(this.#directory, recordName(secret), secret);
    for (const socket of this.#sockets.splice(0)) socket.close();
  }

  #addSecret(): SpeckCipher {
    const secret = randomSecret(this.#random);
    this.#secrets.push(secret);
    this.#writeRecord(secret);
    return new SpeckCipher(secret);
  }

  #writeRecord(secret: string): void {
    /**
     * @message if this process dies, its locks and tasks keep their TTL
     * @message failed to release the locks and tasks of dead processes
     * A crashed process's work may move only when its time to live (TTL) is over, ten seconds by default. That is slower,
     * but safe. `reason` names the obstacle, such as an unreadable `/proc`.
     */
    const warn = (reason: string): void =>
      this.#status.log("warn", "if this process dies, its locks and tasks keep their TTL", { reason });
    const identity = ownProcessIdentity();
    if (identity.scope === "") return warn(`/proc cannot be read${RUNTIME === "Deno" ? " without --allow-all" : ""}`);
    const socket = openLivenessSocket(this.#directory, socketName(secret));
    if (socket !== undefined) this.#sockets.push(socket);
    const record: StoredRecord = { ...identity, socket: socket?.identity };
    try {
      writeForOwner(`${this.#directory}/${recordName(secret)}`, JSON.stringify(record));
    } catch (error) {
      warn(messageOf(error));
    }
  }
}

interface LeaseRecord {
  readonly name: string;
  readonly secret: string;
  readonly pid: number;
  readonly state: ProcessState;
  readonly isOwn: boolean;
}

/** Runs in the host, and is idle while no other process has a record. */
export class LeaseReaper {
  readonly #directory: string;
  readonly #node: RunningNode;
  readonly #logLimiter = new LogRateLimiter();
  #timer: Timer | undefined;
  #intervalMs = 0;
  #isSweeping = false;
  #isSweepDue = false;
  #isFirstSweep = true;
  #isClosed = false;

  constructor(directory: string, node: RunningNode) {
    this.#directory = directory;
    this.#node = node;
    void this.#followState();
  }

  /** Sweeps as soon as there is a quorum, instead of leaving that to a backoff of up to a second. */
  async #followState(): Promise<void> {
    for await (const { kind } of this.#node.status.state.subscribe(undefined))
      if (kind === "ready" || kind === "full") this.wake();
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
    assert(!this.#isSweeping, "sweeps do not overlap");
    this.#timer?.cancel();
    this.#isSweeping = true;
    this.#isSweepDue = false;
    const hasMore = await this.#sweep().catch((error: unknown) => this.#onFailure(error));
    this.#isSweeping = false;
    if (this.#isClosed || !(hasMore || this.#isSweepDue)) return;
    this.#intervalMs = nextBackoff(this.#intervalMs, EXIT_CHECK_MS_MIN, EXIT_CHECK_MS_MAX);
    this.#timer = this.#node.context.clock.setTimer(this.#intervalMs, () => void this.#run());
    this.#timer.unref?.();
  }

  /** Returns whether to try again. */
  #onFailure(error: unknown): boolean {
    if (this.#isClosed || EngineError.is(error, "CLOSED")) return false;
    const message = "failed to release the locks and tasks of dead processes";
    const times = this.#logLimiter.record(message, this.#node.context.clock.now());
    if (times > 0) this.#node.status.log("warn", message, { reason: messageOf(error), times });
    return EngineError.is(error);
  }

  /** Resolves with whether other processes remain to be watched. */
  async #sweep(): Promise<boolean> {
    const names = readdirSync(this.#directory).filter((name) => RECORD_NAME.test(name));
    const records = await Promise.all(names.map((name) => this.#readRecord(name)));
    // Nothing will ever confirm the exit of an unknown process, so each new host drops such records once they have no leases.
    const due = records.filter(({ state }) => state === "exited" || (state === "unknown" && this.#isFirstSweep));
    // A call that waits for a quorum would keep the process alive in spite of unref().
    const { kind } = this.#node.state;
    if (due.length > 0 && kind !== "ready" && kind !== "full") return true;
    const leases = due.length === 0 ? [] : await this.#node.leases.list();
    for (const { name, secret, pid, state } of due) {
      const held = generatedWith(secret, leases);
      if (state === "unknown" && held.length > 0) continue;
      assert(state === "exited" || held.length === 0, "leases are revoked only once their process has exited");
      for (let i = 0; i < held.length; i += REVOCATIONS_IN_FLIGHT_MAX)
        await Promise.all(held.slice(i, i + REVOCATIONS_IN_FLIGHT_MAX).map((id) => this.#revoke(id)));
      removeRecord(this.#directory, name, secret);
      const fields = { pid, leases: held.length };
      if (held.length > 0) this.#node.status.log("info", "released the locks and tasks of a dead process", fields);
    }
    this.#isFirstSweep = false;
    return records.some(({ state, isOwn }) => state === "running" && !isOwn);
  }

  async #revoke(id: LeaseId): Promise<void> {
    try {
      await this.#node.leases.revoke(id);
    } catch (error) {
      if (!EngineError.is(error, "NOT_FOUND")) throw error;
    }
  }

  async #readRecord(name: string): Promise<LeaseRecord> {
    const secret = RECORD_NAME.exec(name)![1]!;
    try {
      const record = JSON.parse(readFileSync(`${this.#directory}/${name}`, "utf8")) as StoredRecord;
      const { scope, pid, socket } = record;
      let state = checkProcess(record);
      if (state === "unknown" && socket !== undefined)
        state = await checkLivenessSocket(this.#directory, socketName(secret), socket);
      return { name, secret, pid, state, isOwn: scope === ownProcessIdentity().scope && pid === ownProcessIdentity().pid };
    } catch (error) {
      // A power failure can leave the file empty. One that cannot be read now is checked again.
      const state = (error as NodeJS.ErrnoException).syscall === undefined ? "unknown" : "running";
      return { name, secret, pid: 0, state, isOwn: false };
    }
  }
}

function generatedWith(secret: string, leases: readonly LeaseId[]): LeaseId[] {
  const cipher = new SpeckCipher(secret);
  return leases.filter((id) => {
    const { high, low } = cipher.decrypt(leaseHigh(id), leaseLow(id));
    return high === 0 && low < LEASE_IDS_PER_SECRET;
  });
}

/** If this fails, a later host removes it. */
function removeRecord(directory: string, name: string, secret: string): void {
  const paths = [`${directory}/${socketName(secret)}`, `${directory}/${name}`];
  bestEffort(() => paths.forEach((path) => rmSync(path, { force: true })));
}
