/**
 * The record store segment example in docs/formats.md. It has two batches, the second of which is
 * split into two parts and carries a state header.
 */
import { readFileSync } from "node:fs";
import { createNodeFileSystem } from "../../src/host/files/node-file-system.ts";
import { numberKey } from "../../src/storage/records/record-index.ts";
import { storeSegmentPath } from "../../src/storage/records/segment-store-file.ts";
import { SegmentStore } from "../../src/storage/records/segment-store.ts";
import { PartWriter } from "../../src/storage/records/store-format.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

export function storeSegment(): Uint8Array {
  const directory = temporaryDirectory();
  const fileSystem = createNodeFileSystem({ sync: false });
  const store = SegmentStore.create({ fileSystem, directory, segmentBytes: 4096, random: { uint32: () => 0x0badcafe } });
  const text = (value: string): Uint8Array => new TextEncoder().encode(value);
  const writer = new PartWriter();
  writer.put(numberKey(114, 2, 0), text("two"));
  store.write(writer.take(), true);
  store.sync();
  writer.delete(numberKey(114, 2, 0));
  store.write(writer.take(), false);
  writer.put(text("header"), text("{}"));
  store.write(writer.take(), true);
  store.closeUnclean();
  return readFileSync(storeSegmentPath(directory, 1));
}
