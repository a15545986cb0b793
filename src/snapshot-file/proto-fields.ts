/** Iterates over the fields of the protobuf messages in etcd's files, which have no generated codecs. */
import { ProtoReader } from "../wire/codec/proto-reader.ts";

/** Calls `read` with each field's tag. It must consume the field, either by reading it or with `reader.skip(tag)`. */
export function forEachField(message: Uint8Array, read: (tag: number, reader: ProtoReader) => void): void {
  const reader = new ProtoReader(message);
  while (reader.offset < reader.end) read(reader.tag(), reader);
}
