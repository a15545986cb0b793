/**
 * An ordered stream of records in each direction between two members, on a transport that may lose frames. Nothing is
 * retransmitted: whenever something may have been lost, the stream resets, and both ends notice.
 *
 * Each end has an ID, which changes with every reset. An end opens when a frame shows that the peer knows this ID, and
 * accepts only that peer ID from then on, so bytes from before a reset are never taken for later ones.
 *
 * Records are cut into frames to fit the window, so that even a large one does not delay Raft's heartbeats.
 */
import { FlowWindow } from "../../../core/flow-window.ts";
import {
  decodeChannelFrame,
  decodeRecord,
  encodeChannelFrameHeader,
  encodeRecordHeader,
  STREAM_RECORD_HEADER_BYTES,
  type StreamRecord,
} from "./channel-frames.ts";
import { FLOW_WINDOW_BYTES_MIN, CHANNEL_BACKLOG_BYTES_MAX, CHANNEL_WAIT_TICKS } from "../limits.ts";
import { assert } from "../../../core/assert.ts";
import { CHANNEL_BATCH_BYTES_MAX, CHANNEL_LARGE_BATCH_BYTES_MAX, withLargeMessage } from "../../../protocol/channel-batch.ts";

/** The most that is in flight to a peer, and so the most that a heartbeat waits for if the link suddenly slows down. */
const CHANNEL_WINDOW_BYTES_MAX = 256 << 10;
/** After this many silent ticks, subscribers are notified of a gap. It is well beyond a pause for garbage collection. */
const CHANNEL_SILENT_TICKS_MAX = 6;
/** A peer that falls silent without closing its connection may only be paused. It counts as gone after this many ticks. */
const CHANNEL_PAUSED_TICKS_MAX = 30;

export interface PeerStreamHost {
  /** Returns a positive integer that this member has not used before. */
  newId(): number;
  /** Returns false if the frame was dropped. */
  send(frame: readonly Uint8Array[]): boolean;
  onOpen(): void;
  onRecord(record: StreamRecord): void;
  /** Called when an open stream resets. */
  onReset(): void;
}

/** Charged for each queued view, so that the memory of small records counts too. */
const PART_OVERHEAD_BYTES = 128;

/** The state that a reset discards. */
class StreamEnd {
  readonly id: number;
  peerId = 0;
  isOpen = false;
  /** The bytes that wait for the window. */
  readonly unsent: Uint8Array[] = [];
  unsentBytes = 0;
  hasLargeMessage = false;
  sent = 0;
  acknowledged = 0;
  /** The position up to which an acknowledgment has been requested, and the frames that requested one. */
  requested = 0;
  readonly inFlight: { readonly end: number; readonly inFlightBytes: number; readonly sentAt: number }[] = [];
  received = 0;
  /** The start of an incomplete record. */
  unparsed: Uint8Array[] = [];
  /** The position in the stream at which parsing can continue. */
  parseAt = STREAM_RECORD_HEADER_BYTES;

  constructor(id: number) {
    this.id = id;
  }
}

export class PeerStream {
  readonly #host: PeerStreamHost;
  readonly #window = new FlowWindow(FLOW_WINDOW_BYTES_MIN, CHANNEL_WINDOW_BYTES_MAX);
  #end: StreamEnd;
  /** Silence is counted in ticks, so that a pause of this thread does not count against the peer. */
  #silentTicks = 0;
  #goneAfterTicks = CHANNEL_WAIT_TICKS;
  #isReplyDue = false;
  #isProbeDue = false;
  /** Set from a failure to send until the next probe. */
  #isBlocked = false;

  constructor(host: PeerStreamHost) {
    this.#host = host;
    this.#end = new StreamEnd(host.newId());
  }

  get isOpen(): boolean {
    return this.#end.isOpen;
  }

  get isSilent(): boolean {
    return this.#silentTicks >= CHANNEL_WAIT_TICKS;
  }

  get isGone(): boolean {
    return this.#silentTicks >= this.#goneAfterTicks;
  }

  /** Whether the peer has yet to acknowledge something. */
  get isSending(): boolean {
    return this.#end.unsentBytes > 0 || this.#end.sent > this.#end.acknowledged;
  }

  /** Queues a record, or drops it unless the stream is open. */
  write(record: StreamRecord): void {
    const end = this.#end;
    if (!end.isOpen) return;
    end.hasLargeMessage = record.body.length > CHANNEL_BATCH_BYTES_MAX || (end.hasLargeMessage && end.unsentBytes > 0);
    end.unsent.push(encodeRecordHeader(record), record.body);
    end.unsentBytes += STREAM_RECORD_HEADER_BYTES + record.body.length;
    const maxUnsentBytes = withLargeMessage(CHANNEL_BACKLOG_BYTES_MAX, end.hasLargeMessage);
    if (end.unsentBytes + end.unsent.length * PART_OVERHEAD_BYTES > maxUnsentBytes) this.reset();
  }

  reset(): void {
    const { isOpen } = this.#end;
    this.#end = new StreamEnd(this.#host.newId());
    this.probe();
    if (isOpen) this.#host.onReset();
  }

  onDisconnected(): void {
    // The transport also closes the connection of a peer that is paused.
    if (!this.isSilent) this.#goneAfterTicks = 0;
    this.reset();
  }

  /** Asks the peer for a frame. The probe's offset also shows the peer whether it has received everything. */
  probe(): void {
    this.#isProbeDue = true;
    this.#isBlocked = false;
  }

  tick(): void {
    if (++this.#silentTicks >= CHANNEL_SILENT_TICKS_MAX && this.isOpen) this.reset();
    this.probe();
  }

  onFrame(bytes: Uint8Array, now: number): void {
    const frame = decodeChannelFrame(bytes);
    if (frame === undefined) return;
    this.#silentTicks = 0;
    this.#isReplyDue ||= frame.wantsReply;
    if (this.isOpen && frame.source !== this.#end.peerId) this.reset();
    const end = this.#end;
    end.peerId = frame.source;
    if (frame.destination !== end.id) return;
    if (!end.isOpen) {
      end.isOpen = true;
      this.#goneAfterTicks = CHANNEL_PAUSED_TICKS_MAX;
      this.#host.onOpen();
    }
    if (frame.offset > end.received || frame.acknowledged > end.sent) return this.reset();
    end.acknowledged = Math.max(end.acknowledged, frame.acknowledged);
    while (end.inFlight.length > 0 && end.inFlight[0]!.end <= frame.acknowledged) {
      const { inFlightBytes, sentAt } = end.inFlight.shift()!;
      this.#window.onAcknowledged(inFlightBytes, now - sentAt);
    }
    // A lower offset is a duplicate.
    if (frame.offset === end.received && frame.payload.length > 0) this.#parse(end, frame.payload);
  }

  #parse(end: StreamEnd, payload: Uint8Array): void {
    end.received += payload.length;
    end.unparsed.push(payload);
    if (end.received < end.parseAt) return;
    const bytes =
      end.unparsed.length > 1 ? Buffer.concat(end.unparsed) : Buffer.from(payload.buffer, payload.byteOffset, payload.length);
    // A record's handler may reset the stream.
    for (let at = 0; this.#end === end;) {
      const bodyBytes = bytes.length - at < STREAM_RECORD_HEADER_BYTES ? 0 : bytes.readUInt32LE(at);
      if (bodyBytes > CHANNEL_LARGE_BATCH_BYTES_MAX) return this.reset();
      const next = at + STREAM_RECORD_HEADER_BYTES + bodyBytes;
      if (next > bytes.length) {
        end.unparsed = at === bytes.length ? [] : [bytes.subarray(at)];
        end.parseAt = end.received + next - bytes.length;
        return;
      }
      this.#host.onRecord(decodeRecord(bytes, at, next));
      at = next;
    }
  }

  /** Sends at most one frame. An acknowledgment costs as much as a message, so only a closing member requests one for each. */
  flush(now: number, isClosing = false): void {
    const end = this.#end;
    assert(end.acknowledged <= end.sent, "an acknowledgment of unsent bytes resets the stream");
    const freeBytes = Math.max(0, this.#window.bytes - (end.sent - end.acknowledged));
    const payloadBytes = this.#isBlocked ? 0 : Math.min(end.unsentBytes, freeBytes);
    const wantsAck = !this.#isBlocked && end.sent + payloadBytes - end.requested > (isClosing ? 0 : this.#window.bytes / 2);
    if (payloadBytes === 0 && !wantsAck && !this.#isReplyDue && !this.#isProbeDue) return;
    const wantsReply = wantsAck || this.#isProbeDue || !end.isOpen;
    this.#isReplyDue = this.#isProbeDue = false;
    const header = { wantsReply, source: end.id, destination: end.peerId, offset: end.sent, acknowledged: end.received };
    const frame = [encodeChannelFrameHeader(header)];
    let wholeParts = 0;
    let remaining = payloadBytes;
    for (; wholeParts < end.unsent.length && end.unsent[wholeParts]!.length <= remaining; wholeParts++) {
      frame.push(end.unsent[wholeParts]!);
      remaining -= end.unsent[wholeParts]!.length;
    }
    if (remaining > 0) frame.push(end.unsent[wholeParts]!.subarray(0, remaining));
    this.#isBlocked = !this.#host.send(frame);
    if (this.#isBlocked) return;
    end.unsent.splice(0, wholeParts);
    if (remaining > 0) end.unsent[0] = end.unsent[0]!.subarray(remaining);
    end.unsentBytes -= payloadBytes;
    end.sent += payloadBytes;
    if (!wantsAck) return;
    end.requested = end.sent;
    end.inFlight.push({ end: end.sent, inFlightBytes: end.sent - end.acknowledged, sentAt: now });
  }
}
