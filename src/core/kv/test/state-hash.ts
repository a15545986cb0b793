/** Compares whole states in tests. */
import type { KvMachine } from "../machine/machine.ts";
import { readSnapshot } from "../snapshots/snapshot-serializer.ts";

/** Returns a hash that is identical on members that have applied the same entries. Must be called between entries. */
export function stateHash(machine: Pick<KvMachine, "copy">): number {
  const serializer = readSnapshot(machine);
  while (serializer.read(65_536) !== undefined);
  return serializer.hash;
}
