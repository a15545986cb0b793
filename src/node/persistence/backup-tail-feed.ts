/**
 * The node's side of a synchronous backup (backup/upload/tail-uploader.ts). The uploader's long poll reports what it has stored,
 * which lets the leader commit it, and returns the entries that follow.
 */
import { ByteWriter } from "../../core/bytes.ts";
import type { Entry } from "../../core/raft/entry.ts";
import type { Raft } from "../../core/raft/raft.ts";
import { toWire, type EngineError } from "../../errors.ts";
import type { BackupTail } from "../../protocol/backup-messages.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { CallId } from "../../protocol/messages.ts";
import { expireDue, type PendingCalls, type PolledComponent } from "../context/node-component.ts";
import type { NodeContext } from "../context/node-context.ts";

/** Maximum size of a segment, unless its only entry is larger. */
const BACKUP_TAIL_SEGMENT_BYTES = 4 << 20;

export class BackupTailFeed implements PolledComponent, PendingCalls {
  readonly #context: NodeContext;
  readonly #waiting = new Map<CallId, { readonly deadline: number }>();

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Returns when the call expires. */
  onCall({ call, stored, waitMs }: Call<"backupTail">, now: number): number {
    const { raft, options } = this.#context;
    // A failover of the store may have lost the segment, which is then sent again.
    if (stored !== undefined && stored.ledgerId === raft?.tiebreakStore) raft?.onBackedUp(stored);
    if (options.discovered?.clusterId === undefined) this.#respond(call, "ended");
    else this.#waiting.set(call, { deadline: now + waitMs });
    return now + waitMs;
  }

  isIdle(raft: Raft): boolean {
    return this.#waiting.size === 0 || raft.backedUpIndex === undefined;
  }

  poll(raft: Raft): void {
    const first = raft.backedUpIndex! + 1;
    // A backup that is still catching up may be overtaken by a truncation of the log. That attempt then times out.
    if (first > raft.lastIndex || first < raft.firstIndex) return;
    for (const call of this.#waiting.keys()) this.#sendEntries(call, raft, first);
    this.#waiting.clear();
  }

  #sendEntries(call: CallId, raft: Raft, first: number): void {
    const { storage, identity, defer } = this.#context;
    const { term, termStartIndex, tiebreakStore: ledgerId } = raft;
    const respond = (entries: readonly Entry[]): void => {
      // A leader's log only grows, but a later leader may have replaced what was being read.
      if (entries.length === 0 || raft.term !== term || raft.role !== "leader") return this.#respond(call, undefined);
      const writer = new ByteWriter(entries.reduce((sum, { record }) => sum + record.byteLength, 0));
      for (const { record } of entries) writer.raw(record);
      const { index: last, featureLevel } = entries.at(-1)!;
      this.#respond(call, {
        clusterId: identity.clusterId,
        term,
        termStartIndex,
        first,
        last,
        featureLevel,
        ledgerId,
        bytes: writer.take(),
      });
    };
    const inMemory = raft.entries(first, raft.lastIndex, BACKUP_TAIL_SEGMENT_BYTES);
    if (inMemory.length > 0) return respond(inMemory);
    storage.read({ from: first, through: raft.persistedIndex, maxBytes: BACKUP_TAIL_SEGMENT_BYTES }).then(
      (entries) => defer(() => respond(entries)),
      // Storage reports its own failures.
      () => defer(() => respond([])),
    );
  }

  #respond(call: CallId, tail: BackupTail | "ended" | undefined): void {
    this.#context.post({ kind: "backupTail", call, tail });
  }

  expire(now: number): number {
    return expireDue(this.#waiting, now, (call) => {
      this.#waiting.delete(call);
      this.#respond(call, undefined);
    });
  }

  cancel(call: CallId): void {
    this.#waiting.delete(call);
  }

  failAll(createError: (mayHaveApplied: boolean) => EngineError): void {
    for (const call of this.#waiting.keys()) this.#context.post({ kind: "failed", call, error: toWire(createError(false)) });
    this.#waiting.clear();
  }
}
