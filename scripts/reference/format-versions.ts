/** Renders the table of versions in docs/formats.md from the constants that the encoders use. */
import { BACKUP_OBJECT_VERSION } from "../../src/backup/object-codec.ts";
import { BATCH_VERSION } from "../../src/core/batch.ts";
import { FEATURE_LEVEL } from "../../src/core/feature-levels.ts";
import { SNAPSHOT_VERSION } from "../../src/core/kv/snapshots/format.ts";
import { ENTRY_VERSION } from "../../src/core/raft/entry.ts";
import { LEDGER_VERSION } from "../../src/discovery/ledger/ledger.ts";
import { PEER_PROTOCOL } from "../../src/node/frames/peer-frames.ts";
import { PROCESS_PROTOCOL } from "../../src/protocol/processes/process-messages.ts";
import { SNAPSHOT_FILE_VERSION } from "../../src/snapshot-file/format.ts";
import { RECORD_LOG_VERSION } from "../../src/storage/backends/record-log.ts";
import { LOG_FORMAT_VERSION, STORE_FORMAT_VERSION } from "../../src/storage/log/log-format.ts";
import { DIRECTORY_VERSION } from "../../src/storage/small-file.ts";
import { FRAME_VERSION } from "../../src/transport/frame.ts";
import { MESSAGE_VERSION } from "../../src/transport/message-codec.ts";
import { REMOTE_PROTOCOL } from "../../src/wire/remote-protocol.ts";
import { read } from "../declarations.ts";

const INCOMPATIBLE = "INCOMPATIBLE";
const ROWS: readonly (readonly [format: string, version: number, checksum: string, ifNewer: string])[] = [
  ["[feature level](#feature-levels), of entries, commands, configurations and frames", FEATURE_LEVEL, "", INCOMPATIBLE],
  ["data directory: the identity and the other small files", DIRECTORY_VERSION, "CRC of the header and content", INCOMPATIBLE],
  ["log group, segment head", LOG_FORMAT_VERSION, "CRC of the header and records, salted with the position", INCOMPATIBLE],
  ["record store segment", STORE_FORMAT_VERSION, "as for a log group, plus one per record", INCOMPATIBLE],
  ["[another backend's log](#other-backends)", RECORD_LOG_VERSION, "CRC of each key and value", INCOMPATIBLE],
  ["snapshot stream", SNAPSHOT_VERSION, "trailing CRC of the whole stream", "its feature level is rejected first"],
  ["[snapshot file](#snapshot-file)", SNAPSHOT_FILE_VERSION, "SHA-256 of the whole file", INCOMPATIBLE],
  ["[backup object](#continuous-backup)", BACKUP_OBJECT_VERSION, "of each object", INCOMPATIBLE],
  ["[discovery ledger](#discovery)", LEDGER_VERSION, "none", INCOMPATIBLE],
  ["entry", ENTRY_VERSION, "the group's on disk, the frame's on the wire", "its feature level is rejected first"],
  ["batch header", BATCH_VERSION, "as for the entry", INCOMPATIBLE],
  ["[peer protocol](#peer-protocol)", PEER_PROTOCOL, "", "the peer is rejected"],
  ["frame", FRAME_VERSION, "CRC of the header and body, plus a separate header check", "the connection is closed"],
  ["Raft message", MESSAGE_VERSION, "the frame's", "dropped"],
  ["[connect() protocol](#the-connect-protocol)", REMOTE_PROTOCOL, "none", INCOMPATIBLE],
  ["[process protocol](#the-process-protocol)", PROCESS_PROTOCOL, "none", INCOMPATIBLE],
];

/** Returns the page in `file`, with its table of versions replaced. */
export function withFormatVersions(file: string): string {
  const rows = [["Format", "Version", "Checksum", "On reading a newer version"], ["---", "---", "---", "---"], ...ROWS];
  const table = rows.map((cells) => `| ${cells.join(" | ")} |\n`).join("");
  return read(file).replace(/^\| Format \| Version \|.*\n(?:\|.*\n)+/m, () => table);
}
