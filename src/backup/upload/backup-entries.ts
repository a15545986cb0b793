/**
 * Keeps evictable records out of a backup's entries. Their commands are replaced instead of removed, because a command's position
 * determines its caller, its sequence number in a session, and the IDs of the leases that it creates.
 */
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { ByteWriter } from "../../core/bytes.ts";
import { COMMAND_HEADER_BYTES } from "../../core/kv/commands/command-header.ts";
import { commandSetOf } from "../../core/kv/commands/command-table.ts";
import { CommandReader } from "../../core/kv/commands/command.ts";
import { decodeEntry, ENTRY_HEADER_BYTES, type Entry } from "../../core/raft/entry.ts";
import { readCommands } from "../../node/consensus/applier.ts";

/** Takes and returns the records of whole entries. */
export function toBackupEntries(records: Uint8Array): Uint8Array {
  const reader = new CommandReader();
  const out = new ByteWriter();
  // What has not been replaced is copied in runs, and not at all if nothing has been.
  let copied = 0;
  for (let offset = 0; offset < records.length;) {
    const entry = decodeEntry(records, offset)!;
    const entryAt = out.length + offset - copied;
    let payloadBytes = entry.record.length - ENTRY_HEADER_BYTES;
    for (const { at, length, placeholder } of findEvictable(entry, reader)) {
      out.raw(records.subarray(copied, offset + at));
      const key = reader.key();
      const placeholderBytes = COMMAND_HEADER_BYTES + key.length + placeholder.length;
      for (const word of [placeholderBytes, reader.op, key.length, placeholder.length, 0]) out.u32(word);
      out.raw(key);
      out.raw(placeholder);
      copied = offset + at + length;
      payloadBytes += placeholderBytes - length;
      out.setU32(entryAt, payloadBytes);
    }
    offset += entry.record.length;
  }
  if (copied === 0) return records;
  out.raw(records.subarray(copied));
  return out.written();
}

/** Yields each valid command on evictable records while the reader is at it. An invalid one is rejected in a replay too. */
function* findEvictable(entry: Entry, reader: CommandReader): Generator<{ at: number; length: number; placeholder: Uint8Array }> {
  const { commands, count, featureLevel } = readCommands(entry);
  if (commands === undefined) return;
  reader.open(commands, featureLevel);
  for (let done = 0, at = BATCH_PREFIX_BYTES; done < count; done++, at += reader.length) {
    const rejection = reader.next();
    if (rejection === "end") return;
    const commandSet = rejection === undefined ? commandSetOf(reader.op) : undefined;
    const placeholder = commandSet?.declaration.placeholder;
    if (placeholder !== undefined && reader.record(commandSet!) !== undefined)
      yield { at, length: reader.length, placeholder: commandSet!.pack(placeholder) };
  }
}
