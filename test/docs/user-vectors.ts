/** The docs/formats.md examples for user state machines, as encoded by the shipped code. */
import { ByteWriter } from "../../src/core/bytes.ts";
import { OpaqueBatch, writeOpaqueResult } from "../../src/node/user-machine/opaque-commands.ts";
import { UserSnapshotSource } from "../../src/node/user-machine/user-snapshot.ts";

const utf8 = new TextEncoder();

function commands(): Uint8Array {
  const batch = new OpaqueBatch(0);
  for (const text of ["one", "", "two"]) batch.add(utf8.encode(text));
  return batch.finish();
}

function results(): Uint8Array {
  const sink = new ByteWriter();
  sink.f64(8);
  writeOpaqueResult(sink, "ok", utf8.encode("ONE"));
  writeOpaqueResult(sink, "ok", new Uint8Array(0));
  writeOpaqueResult(sink, "rejected", utf8.encode("no"));
  return sink.take();
}

const stream = await new UserSnapshotSource([utf8.encode("sta"), utf8.encode("te")], () => 0).read(64);

/** The examples, keyed by their names in docs/formats.md. */
export const userVectors: readonly (readonly [string, Uint8Array])[] = [
  ["user commands", commands()],
  ["user results", results()],
  ["user snapshot stream", stream ?? new Uint8Array(0)],
];
