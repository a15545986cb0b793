/** What can be learned about a machine's processes, and asked of them, without its code. */
import type { CallOptions } from "../../../client/kv.ts";
import type { Primitives } from "../../../client/primitives.ts";
import type { Scope } from "../../../client/scope/scope.ts";
import { checkCallOptions } from "../../../client/validation.ts";
import { EngineError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { machineNotFoundError, parseManifest, parseProcessRecord, type MachineKeys, type ProcessRecord } from "../format.ts";
import { MACHINE_PROCESS_POLL_MS } from "../limits.ts";

/** The default, which covers the migration and the snapshot of a large state. */
const UPGRADE_TIMEOUT_MS = 60_000;

export interface MachineProcesses {
  /** The version of the stored snapshot. */
  readonly version: number;
  /** By session. */
  readonly processes: ReadonlyMap<string, ProcessRecord>;
}

/** Rejects with NOT_FOUND. */
export async function readProcesses(client: Primitives, keys: MachineKeys, options: CallOptions): Promise<MachineProcesses> {
  const { results } = await client.txn({ success: [{ get: keys.manifest }, { range: { prefix: keys.processes } }] }, options);
  const manifest = results[0] && parseManifest(results[0].value);
  if (manifest === undefined) throw machineNotFoundError(keys.name, `machine ${keys.name} not found`);
  const processes = new Map<string, ProcessRecord>();
  for (const { key, value } of results[1]!.kvs) {
    const record = parseProcessRecord(value);
    if (record !== undefined) processes.set(key.slice(keys.processes.length), record);
  }
  return { version: manifest.version, processes };
}

export function noProcessError(name: string, hasOldProcesses = false): EngineError {
  const message = hasOldProcesses
    ? `only processes of 1.0.0-rc.5 have machine ${name} open, which serve no other callers; upgrade d-engine in one of them`
    : `no process has machine ${name} open, and only one with its code can serve this call; start the application`;
  return new EngineError("UNAVAILABLE", message, { reason: "noProcess" });
}

/**
 * Confirms a manual upgrade to the newest version of the processes, and resolves with that version once a snapshot has it. The
 * confirmation ends with the call, so that it cannot apply to other code that is deployed later.
 */
export async function confirmUpgrade(
  { rootClient: client, host }: Scope,
  keys: MachineKeys,
  options: CallOptions,
): Promise<number> {
  checkCallOptions(options);
  const { signal, timeoutMs = UPGRADE_TIMEOUT_MS } = options;
  const { version, processes } = await readProcesses(client, keys, options);
  if (processes.size === 0) throw noProcessError(keys.name);
  const versions = [...processes.values()].map((process) => process.version);
  const newest = Math.max(...versions);
  if (newest <= version) return version;
  const older = versions.filter((each) => each < newest).length;
  if (older > 0) {
    const reason =
      `version ${newest} of machine ${keys.name} is missing in ${older} of its ${versions.length} processes; ` +
      "finish the deployment, or wait until the leases of stopped processes have expired";
    throw new EngineError("REJECTED", reason, { reason });
  }
  const wait = new Cancellation();
  const message = `version ${newest} of machine ${keys.name} has not taken effect within ${timeoutMs} ms; see the logs`;
  const lease = await client.lease({ ttlMs: host.leaseTtlMs, ...options });
  const inDoubt = { mayHaveApplied: true };
  const undos = [
    wait.cancelOnAbort(signal, (reason) => new EngineError("ABORTED", "operation was aborted", { reason }, inDoubt)),
    wait.cancelAfter(
      host.clock,
      timeoutMs,
      () => new EngineError("TIMEOUT", message, { timeoutMs, waitedFor: "process" }, inDoubt),
    ),
  ];
  try {
    await wait.race(client.put(keys.confirmedVersion, String(newest), { lease }));
    while ((await wait.race(readProcesses(client, keys, {}))).version < newest)
      await wait.sleep(host.clock, MACHINE_PROCESS_POLL_MS);
    return newest;
  } finally {
    for (const undo of undos) undo();
    await lease.close();
  }
}
