/** Reads what the uploader needs from the local node (node/persistence/backup-feed.ts). */
import { assert } from "../../core/assert.ts";
import type { CallSender } from "../../client/calls/call-sender.ts";
import { CommandReader } from "../../core/kv/commands/command.ts";
import { decodeEntry } from "../../core/raft/entry.ts";
import type { Clock } from "../../host/time/clock.ts";
import { readCommands } from "../../node/consensus/applier.ts";
import type { BackupReport, BackupTail, StoredTail } from "../../protocol/backup-messages.ts";
import type { FromNode } from "../../protocol/messages.ts";
import { BACKUP_CALL_TIMEOUT_MS as timeoutMs, BACKUP_CATCH_UP_READ_BYTES } from "../limits.ts";
import { OP_AUTH, OP_LEASE_GRANT, OP_LEASE_REVOKE } from "../../core/kv/commands/command-header.ts";
import { toBackupEntries } from "./backup-entries.ts";

/** Entries are read in chunks that cost the node a few tenths of a millisecond each. */
const BACKUP_READ_BYTES = 128 << 10;
/**
 * A busy node serves one chunk per iteration, and may commit more than that in each. An increment that is still
 * being read after this long therefore switches to larger chunks.
 */
const BACKUP_CATCH_UP_AFTER_MS = 250;

/** The log no longer has an entry that the backup lacks. */
export class LogGap extends Error {}

/** A snapshot in progress. It pins the node's history until it is closed. */
export interface SnapshotReader {
  readonly description: NonNullable<Extract<FromNode, { kind: "snapshot" }>["description"]>;
  readonly chunks: AsyncIterable<Uint8Array>;
  /** Set once all chunks have been read. */
  stateHash: number | undefined;
  close(): void;
}

export class NodeSource {
  readonly #calls: CallSender;
  readonly #clock: Clock;
  readonly #catchUpReadBytes: number;

  constructor(calls: CallSender, clock: Clock, catchUpReadBytes: number = BACKUP_CATCH_UP_READ_BYTES) {
    this.#catchUpReadBytes = catchUpReadBytes;
    this.#clock = clock;
    this.#calls = calls;
  }

  /** Returns the position if this member should upload, and the last report that it has seen. */
  async poll(): Promise<Extract<FromNode, { kind: "backupPosition" }>> {
    return this.#calls.request<"backupPosition">(timeoutMs, (call) => ({ kind: "backupPosition", call, timeoutMs })).reply;
  }

  /** Resolves with undefined if no entries have come for a while. */
  async nextTail(stored: StoredTail | undefined): Promise<BackupTail | "ended" | undefined> {
    const request = { kind: "backupTail", stored, waitMs: timeoutMs / 2, timeoutMs } as const;
    const { tail } = await this.#calls.request<"backupTail">(timeoutMs, (call) => ({ ...request, call })).reply;
    return typeof tail === "object" ? { ...tail, bytes: toBackupEntries(tail.bytes) } : tail;
  }

  report(report: BackupReport): void {
    this.#calls.send({ kind: "backupReport", report });
  }

  async moveLeader(to: string): Promise<void> {
    await this.#calls.moveLeader(to, timeoutMs).reply;
  }

  /** Resolves once the node has applied every entry that was committed before the call. */
  async catchUp(): Promise<void> {
    await this.#calls.members(timeoutMs).reply;
  }

  /** Yields the records of these committed entries, in chunks of whole entries. Throws LogGap. */
  async *entries(first: number, through: number): AsyncGenerator<Uint8Array, void> {
    const catchUpAt = this.#clock.now() + BACKUP_CATCH_UP_AFTER_MS;
    for (let next = first; next <= through;) {
      const maxBytes = this.#clock.now() < catchUpAt ? BACKUP_READ_BYTES : this.#catchUpReadBytes;
      const request = { kind: "backupEntries", from: next, through, maxBytes, timeoutMs } as const;
      const { bytes, count } = await this.#calls.request<"backupEntries">(timeoutMs, (call) => ({ ...request, call })).reply;
      if (count === 0) throw new LogGap(`the log no longer has entry ${next}`);
      next += count;
      assert(next <= through + 1, "the node returns only the requested entries");
      yield bytes;
    }
  }

  /** Like entries(), without what stays out of backups. */
  async *entriesToUpload(first: number, through: number): AsyncGenerator<Uint8Array, void> {
    for await (const records of this.entries(first, through)) yield toBackupEntries(records);
  }

  /** Returns the lease clock reading of a committed entry, or undefined if the log no longer has it. */
  async clockAt(index: number): Promise<number | undefined> {
    try {
      for await (const bytes of this.entries(index, index)) return decodeEntry(bytes, 0)!.clockMs;
    } catch (error) {
      if (!(error instanceof LogGap)) throw error;
    }
    return undefined;
  }

  async openSnapshot(): Promise<SnapshotReader> {
    const calls = this.#calls;
    const { call, reply } = calls.snapshot(0, timeoutMs);
    const close = (): void => calls.send({ kind: "cancel", call });
    const { description } = await reply.catch((error: unknown) => {
      close();
      throw error;
    });
    async function* chunks(): AsyncGenerator<Uint8Array, void> {
      for (;;) {
        const { bytes, last, stateHash } = await calls.snapshot(call, timeoutMs).reply;
        reader.stateHash = stateHash;
        if (last) return;
        yield bytes;
      }
    }
    assert(description !== undefined, "the first chunk describes the snapshot");
    const reader: SnapshotReader = { description, chunks: chunks(), stateHash: undefined, close };
    return reader;
  }
}

/** Returns whether entries change users, roles or the set of leases, which a restore needs although they have no revision. */
export function changesAuthOrLeases(records: Uint8Array): boolean {
  const reader = new CommandReader();
  for (let offset = 0; offset < records.byteLength;) {
    const entry = decodeEntry(records, offset)!;
    offset += entry.record.byteLength;
    const { commands, count, featureLevel } = readCommands(entry);
    if (commands === undefined) continue;
    reader.open(commands, featureLevel);
    for (let done = 0; done < count && reader.next() !== "end"; done++)
      if (reader.op === OP_AUTH || reader.op === OP_LEASE_GRANT || reader.op === OP_LEASE_REVOKE) return true;
  }
  return false;
}
