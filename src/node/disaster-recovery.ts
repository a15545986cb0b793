/**
 * Disaster recovery: reads the state of a stopped member whose cluster has permanently lost quorum,
 * from its store and every entry in its log.
 *
 * A running member applies only committed entries, but no quorum is left to determine which those
 * are. Every entry acknowledged to a client is committed, so all entries are applied. The last ones
 * may include writes that were never acknowledged.
 */
import type { Configuration } from "../core/raft/configuration.ts";
import { invalidArgument } from "../errors.ts";
import type { Random } from "../host/random.ts";
import type { Storage } from "../storage/storage.ts";
import { readCommands } from "./consensus/applier.ts";
import { describeRecoverCommand, failedEntryError } from "./consensus/failed-entry.ts";
import type { Identity } from "./context/node-context.ts";
import { decodeIdentity } from "./membership/identity/identity.ts";
import { lastConfiguration, readClockMark } from "./membership/identity/member-recovery.ts";
import type { InitialState } from "./membership/identity/restored-member.ts";
import { restoreMachine } from "./persistence/node-machine.ts";
import type { KvMachine } from "../core/kv/machine/machine.ts";

/** Records applied per slice of replaying the log, about a millisecond of work. */
const RECOVERY_SLICE_RECORDS = 1_000;
/** Bytes of log read at a time while replaying it. */
const RECOVERY_READ_BYTES_MAX = 1 << 20;

export interface SurvivingMember extends InitialState {
  readonly identity: Identity;
  readonly backend: Storage["backend"];
  /** The last configuration in the log. */
  readonly configuration: Configuration;
  /** The last entry in the log. */
  readonly last: { readonly index: number; readonly term: number };
  /** The state that was stored on disk. Later entries existed only in the log. */
  readonly stored: { readonly index: number; readonly revision: number };
  /**
   * When the leader created the last entry, in milliseconds since the Unix epoch on the leader's
   * clock. Undefined if the log does not record it.
   */
  readonly lastEntryAt: number | undefined;
  readonly keys: number;
  /** What `beforeEntry` has excluded. */
  readonly leftOut: { readonly firstEntry: number; readonly lastEntry: number; readonly commands: number } | undefined;
}

export interface SurvivorOptions {
  /** For the message of an entry that fails. */
  readonly directory?: string;
  /** The first entry that is not applied. */
  readonly beforeEntry?: number | undefined;
}

/**
 * Rejects with INVALID_ARGUMENT if the directory holds no member that has taken part in a cluster,
 * and with CORRUPT or INCOMPATIBLE if its data is unreadable. `pause` yields to other work on this
 * thread, and aborts the read by rejecting. An entry that cannot be applied causes INTERNAL.
 */
export async function readSurvivingMember(
  storage: Storage,
  random: Random,
  pause: () => Promise<void>,
  { directory = "DIRECTORY", beforeEntry }: SurvivorOptions = {},
): Promise<SurvivingMember> {
  const { identity: bytes, log } = storage.recovered;
  const identity = bytes === undefined ? undefined : decodeIdentity(bytes);
  if (identity === undefined || log === undefined)
    throw invalidArgument("from", "the directory contains no member that has been active in a cluster");
  const { kv } = await restoreMachine(storage, random, pause);
  const stored = { index: kv.appliedIndex, revision: kv.revision };
  if (beforeEntry !== undefined && (beforeEntry <= stored.index || beforeEntry > log.lastIndex)) {
    const range = `its stored state includes entry ${stored.index}, and its log ends at entry ${log.lastIndex}`;
    throw invalidArgument(
      "beforeEntry",
      `this member cannot stop before entry ${beforeEntry}: ${range}; use another, or a backup`,
    );
  }
  await applyAll(storage, kv, { through: beforeEntry === undefined ? log.lastIndex : beforeEntry - 1, directory }, pause);
  // A term's first entry records the wall-clock time, and the lease clock measures the time since.
  const mark = await readClockMark(storage, log);
  const { clusterId } = identity;
  const configuration = lastConfiguration(log) ?? log.base.configuration;
  return {
    identity,
    backend: storage.backend,
    configuration,
    last: { index: log.lastIndex, term: log.terms.at(-1)!.term },
    stored,
    lastEntryAt: mark && mark.wallNow + kv.clockMs - mark.clockMs,
    keys: kv.table.keys,
    leftOut: beforeEntry === undefined ? undefined : await describeEntries(storage, beforeEntry, log.lastIndex),
    kv,
    lostCluster: clusterId,
    digest: `survivor ${clusterId}`,
    description: { revision: kv.revision, index: kv.appliedIndex, clockMs: kv.clockMs, featureLevel: configuration.featureLevel },
  };
}

async function describeEntries(storage: Storage, firstEntry: number, lastEntry: number): Promise<SurvivingMember["leftOut"]> {
  let commands = 0;
  for (let from = firstEntry; from <= lastEntry;) {
    const entries = await storage.read({ from, through: lastEntry, maxBytes: RECOVERY_READ_BYTES_MAX });
    for (const entry of entries) commands += readCommands(entry).count;
    from += entries.length;
  }
  return { firstEntry, lastEntry, commands };
}

async function applyAll(
  storage: Storage,
  kv: KvMachine,
  { through, directory }: { readonly through: number; readonly directory: string },
  pause: () => Promise<void>,
): Promise<void> {
  while (kv.appliedIndex < through) {
    for (const entry of await storage.read({ from: kv.appliedIndex + 1, through, maxBytes: RECOVERY_READ_BYTES_MAX })) {
      const { index, term, clockMs } = entry;
      const { header: _, ...commands } = readCommands(entry);
      try {
        kv.begin({ index, term, clockMs, ...commands }, false);
        while (!kv.step(RECOVERY_SLICE_RECORDS)) await pause();
      } catch (error) {
        throw failedEntryError(index, error, describeRecoverCommand(directory));
      }
    }
    while (!kv.maintain(RECOVERY_SLICE_RECORDS)) await pause();
    await pause();
  }
}
