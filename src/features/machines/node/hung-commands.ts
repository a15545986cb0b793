/**
 * Finds the commands that never return, for the doctor. A process that hangs can report nothing, but every log entry's name has
 * the revision that its writer had applied, and a healthy machine follows each command with a check within seconds.
 */
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { MACHINE_MANIFEST_SUFFIX, MACHINES_DIRECTORY, RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { decodeJson, decodeText } from "../../../host/text.ts";
import type { LookupContext } from "../../../node/feature-hooks.ts";
import type { FeatureFinding } from "../../../protocol/diagnostics-messages.ts";
import { MACHINE_HUNG_MS } from "../limits.ts";
import { decodeLogEntry, MachineKeys, parseManifest, type ReplayRecord } from "../format.ts";

const MARKER = RESERVED_SEGMENT + MACHINES_DIRECTORY;
const MACHINES_MAX = 1_000;
/** Each process has at most one entry that it has not applied, and those are the last. */
const EXAMINED_ENTRIES_MAX = 64;
const FINDINGS_MAX = 20;
const NAMES_MAX = 10;

export function diagnoseHungCommands(context: LookupContext): FeatureFinding[] {
  const { data } = context.machine;
  const sentBeforeMs = data.wallMsAt(context.clockMs()) - MACHINE_HUNG_MS;
  const findings: FeatureFinding[] = [];
  for (const manifestKey of Iterator.from(data.machineManifests.values()).take(MACHINES_MAX)) {
    const path = manifestKey.slice(0, -MACHINE_MANIFEST_SUFFIX.length);
    const at = path.lastIndexOf(MARKER);
    if (at < 0) continue;
    const keys = new MachineKeys(path.slice(0, at), path.slice(at + MARKER.length));
    const names = findHungCommands(context.machine, keys, sentBeforeMs);
    if (names.length > 0 && findings.push(toFinding(path.replace(MARKER, ""), names)) === FINDINGS_MAX) break;
  }
  return findings;
}

/** Returns the names of the commands that it may be. */
function findHungCommands({ data, features }: KvMachine, keys: MachineKeys, sentBeforeMs: number): string[] {
  const { table } = data;
  const read = (key: string): Uint8Array | undefined => {
    const ref = data.live(mapKeyToBytes(key));
    return ref === 0 ? undefined : table.value(ref);
  };
  const [stored, lock, replay] = [keys.manifest, keys.lock, keys.replay].map(read);
  const manifest = stored && parseManifest(stored);
  // A large state in format 1 gets no regular checks, and no machine does while a live process holds the lock.
  if (manifest?.format !== 2 || (lock !== undefined && read(keys.processes + mapKey(lock)) !== undefined)) return [];
  const last = features.machineLogs.lastEntriesOf(mapKeyToBytes(keys.prefix), EXAMINED_ENTRIES_MAX);
  const applied = Math.max(manifest.revision, ...last.map(({ name }) => keys.appliedRevisionOf(keys.log + mapKey(name))));
  const entries = last.flatMap(({ revision, value }) => {
    const entry = revision > applied ? decodeLogEntry(value)?.entry : undefined;
    return entry?.kind === "commands" ? [entry] : [];
  });
  if (!entries.some(({ atMs }) => atMs < sentBeforeMs)) return [];
  const replayed = (replay && decodeJson(replay)) as ReplayRecord | undefined;
  if ((replayed?.revision ?? 0) > applied) return [replayed!.command];
  return [...new Set(entries.flatMap(({ commands }) => commands.map(([name]) => name)))].slice(0, NAMES_MAX);
}

function toFinding(path: string, names: readonly string[]): FeatureFinding {
  const machine = JSON.stringify(decodeText(mapKeyToBytes(path)) ?? path);
  const quoted = names.map((name) => JSON.stringify(name)).join(", ");
  const commands = `${names.length === 1 ? "the command" : "one of the commands"} ${quoted}`;
  return {
    check: "machine",
    severity: "critical",
    message: `no process of machine ${machine} has got past ${commands}, sent over ${MACHINE_HUNG_MS / 1_000} s ago`,
    advice:
      "If the application is not running, start it. If it hangs, the command never returns: deploy the same version of the " +
      "machine with the command fixed, or changed to throw for that input.",
  };
}
