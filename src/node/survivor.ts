/**
 * Reads what a member holds whose cluster has lost its majority for good. The member does not run.
 * Its state is built from the store and from all entries of its log.
 *
 * A member that runs applies only committed entries. But nobody is left who could say which entries
 * those are. Each entry that was acknowledged to a client is committed, so all of them are applied.
 * The last ones may include writes that no client got an answer to.
 */
import { decodeConfiguration } from "../core/raft/configuration-codec.ts";
import type { Configuration } from "../core/raft/configuration.ts";
import { entryPayload } from "../core/raft/entry.ts";
import type { RecoveredLog } from "../core/raft/ready.ts";
import { EngineError, invalidArgument } from "../errors.ts";
import type { Random } from "../host/random.ts";
import type { Storage } from "../storage/storage.ts";
import { readCommands } from "./consensus/applier.ts";
import type { Identity } from "./context/node-context.ts";
import { decodeIdentity } from "./members/identity.ts";
import { readClockMark } from "./members/recovery.ts";
import type { Beginning } from "./members/restored-member.ts";
import { createMachine, type NodeMachine } from "./stored/node-machine.ts";
import { loadStoredState } from "./stored/stored-state.ts";

/**
 * A new cluster goes on at a revision and at an index that are higher by this number than those of
 * the survivor. The lost members may have gone further than the survivor. Revisions serve as tokens
 * of locks, and leases are named by an index of the log. So none of these is given twice, unless
 * the lost members had a thousand million writes more.
 */
export const SURVIVOR_STEP = 1_000_000_000;

/** The records of one slice. They take about a millisecond. */
const SLICE_RECORDS = 1_000;
const READ_BYTES_MAX: number = 1 << 20;

export interface Survivor extends Beginning {
  readonly identity: Identity;
  /** The last configuration of the log. */
  readonly configuration: Configuration;
  /** The last entry of the log. */
  readonly last: { readonly index: number; readonly term: number };
  /** The state that was on the disk. The entries after it were only in the log. */
  readonly stored: { readonly index: number; readonly revision: number };
  /**
   * When the leader made the last entry, in milliseconds since 1970, by the clock of the leader's
   * machine. Undefined if the log does not tell.
   */
  readonly lastEntryAt: number | undefined;
  readonly keys: number;
}

/**
 * Rejects with INVALID_ARGUMENT if the directory has no member that has taken part in a cluster,
 * and with CORRUPT or INCOMPATIBLE if its data cannot be read. `pause` lets other work of this
 * thread go on. If it rejects, the reading ends.
 */
export async function readSurvivor(storage: Storage, random: Random, pause: () => Promise<void>): Promise<Survivor> {
  const { identity: bytes, log } = storage.recovered;
  const identity = bytes === undefined ? undefined : decodeIdentity(bytes);
  if (identity === undefined || log === undefined)
    throw invalidArgument("from", "it holds no member that has taken part in a cluster");
  if (identity.state === "user") {
    const what = { what: "state machine", found: "a state machine of your own (d-engine/raft)", supported: "key-value data" };
    throw new EngineError(
      "INCOMPATIBLE",
      "only key-value data can be recovered, and the directory holds a state machine of your own",
      what,
    );
  }
  const machine = await storedMachine(storage, random);
  const { kv, table } = machine;
  const stored = { index: kv.appliedIndex, revision: kv.revision };
  await applyAll(storage, { machine, through: log.lastIndex, pause });
  const { clusterId } = identity;
  const configuration = lastConfiguration(log);
  return {
    identity,
    configuration,
    last: { index: log.lastIndex, term: log.terms.at(-1)!.term },
    stored,
    lastEntryAt: await timeOfLastEntry(storage, log, kv.clockMs),
    keys: table.keys,
    kv,
    lostCluster: clusterId,
    digest: `survivor ${clusterId}`,
    description: {
      revision: kv.revision,
      index: log.lastIndex + SURVIVOR_STEP,
      clockMs: kv.clockMs,
      featureLevel: configuration.featureLevel,
    },
  };
}

async function storedMachine({ store }: Storage, random: Random): Promise<NodeMachine> {
  if (store === undefined) return createMachine(random);
  const { machine, stored } = await loadStoredState(store, random, () => {});
  stored?.pin.release();
  return machine;
}

async function applyAll(
  storage: Storage,
  applying: { readonly machine: NodeMachine; readonly through: number; pause(): Promise<void> },
): Promise<void> {
  const { through, pause } = applying;
  const { kv } = applying.machine;
  while (kv.appliedIndex < through) {
    for (const entry of await storage.read({ from: kv.appliedIndex + 1, through, bytesMax: READ_BYTES_MAX })) {
      const { index, term, clockMs } = entry;
      const { header: _, ...asked } = readCommands(entry);
      kv.begin({ index, term, clockMs, ...asked }, false);
      while (!kv.step(SLICE_RECORDS)) await pause();
    }
    while (!kv.maintain(SLICE_RECORDS)) await pause();
    await pause();
  }
}

function lastConfiguration({ base, configurationEntries }: RecoveredLog): Configuration {
  const last = configurationEntries.at(-1);
  return (last === undefined ? undefined : decodeConfiguration(entryPayload(last))) ?? base.configuration;
}

/** The first entry of a term tells the time on the wall, and the lease clock has counted since. */
async function timeOfLastEntry(storage: Storage, log: RecoveredLog, clockMs: number): Promise<number | undefined> {
  const mark = await readClockMark(storage, log);
  return mark === undefined ? undefined : mark.wallNow + clockMs - mark.clockMs;
}
