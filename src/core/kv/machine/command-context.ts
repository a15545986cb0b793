/**
 * The state that the command handlers share. Each state machine has one instance and updates it in place, so
 * that no context is allocated per command.
 */
import { localUserOf, type Caller } from "../auth/caller.ts";
import { CommandReader } from "../commands/command.ts";
import type { RejectionCode, LimitExcess } from "../rejections.ts";
import { ResultWriter } from "../results/result.ts";
import type { MvccStore } from "../state/mvcc-store.ts";
import { KeyWriter, type WritePosition } from "./key-writer.ts";
import { SessionDeduplicator } from "./session-deduplicator.ts";
import type { ByteWriter } from "../../bytes.ts";
import { FeatureDispatcher } from "./feature-dispatcher.ts";
import { UNVERSIONED_RECORD_OVERHEAD_BYTES } from "../../limits.ts";
import { ENTRY_WRITTEN_BYTES_MAX, type RecordContext } from "../state/feature-machine.ts";
import { FEATURE_LEVEL_MIN } from "../../feature-levels.ts";

export class CommandContext implements WritePosition, RecordContext {
  readonly data: MvccStore;
  /** Positioned at the current command. */
  readonly commands: CommandReader = new CommandReader();
  readonly results: ResultWriter = new ResultWriter();
  readonly sessions: SessionDeduplicator;
  readonly writer: KeyWriter;
  readonly features: FeatureDispatcher;
  /** The revision of the last completed command. */
  revision = 1;
  /** The lease clock reading. */
  clockMs = 0;
  /** The current entry's index. */
  index = 0;
  featureLevel: number = FEATURE_LEVEL_MIN;
  /** The current command's position in its entry, and its caller, which is undefined for the application. */
  command = 0;
  caller: Caller | undefined = undefined;
  /** Whether the current command's result must be encoded, either for a waiting caller or for its session to cache. */
  wantsResult = false;
  /** Total size of the values that this entry's puts have kept. */
  keptBytes = 0;
  /** The store's counters at the start of the entry. Only their growth is the same on all members. */
  #sequenceBefore = 0;
  #writtenBefore = 0;

  constructor(data: MvccStore) {
    this.data = data;
    this.sessions = new SessionDeduplicator(data.sessions, this.results);
    this.writer = new KeyWriter(data, this);
    this.features = new FeatureDispatcher(this);
  }

  beginEntry(): void {
    this.keptBytes = 0;
    this.#sequenceBefore = this.data.unversioned.sequence;
    this.#writtenBefore = this.data.unversioned.writtenBytes;
  }

  /** The memory that this entry's records take until it ends. A deletion counts too, because it leaves a tombstone. */
  get writtenBytes(): number {
    const { writtenBytes, sequence } = this.data.unversioned;
    return writtenBytes - this.#writtenBefore + (sequence - this.#sequenceBefore) * UNVERSIONED_RECORD_OVERHEAD_BYTES;
  }

  get isEntryFull(): boolean {
    return this.writtenBytes >= ENTRY_WRITTEN_BYTES_MAX;
  }

  get wallMs(): number {
    return this.data.wallMsAt(this.clockMs);
  }

  get windowMs(): number {
    return this.data.windowMsAt(this.clockMs);
  }

  get user(): string | undefined {
    return localUserOf(this.caller);
  }

  /** The oldest readable revision, or 1 if nothing has been compacted. */
  get readableFrom(): number {
    return Math.min(this.data.history.compactRevision + 1, this.revision);
  }

  /** A session caches a rejection even for a plain put, whose result it otherwise does not need. */
  get wantsRejection(): boolean {
    return this.wantsResult || this.sessions.isInProgress;
  }

  reject(code: RejectionCode, lease?: string, max?: number): void {
    if (this.wantsRejection) this.results.reject(this.commands.op, this.revision, { code, lease, max });
  }

  /** `revision` is the current one for "future", and the oldest readable one for "compacted". */
  rejectRevision(code: "future" | "compacted", revision: number): void {
    if (this.wantsRejection) this.results.reject(this.commands.op, this.revision, { code, revision });
  }

  rejectExcess(excess: LimitExcess): void {
    if (this.wantsRejection) this.results.rejectNoSpace(this.revision, excess);
  }

  respond(succeeded: boolean, body: ByteWriter): void {
    if (this.wantsResult) this.results.withBody(this.commands.op, this.revision, succeeded, body);
  }

  /** Completes a command whose result has no body. */
  complete(op: number): void {
    if (this.wantsResult) this.results.done(op, this.revision);
  }
}
