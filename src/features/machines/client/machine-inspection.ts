/** Implements inspect.listMachines(), admin.upgradeMachine() and admin.deleteMachine(). None needs a machine's code. */
import type { Client } from "../../../client/client.ts";
import type { InspectionPage } from "../../../client/inspection.ts";
import type { CallOptions } from "../../../client/kv.ts";
import { INSPECT_CONCURRENT_READS } from "../../../client/limits.ts";
import { cursorOf, mapInBatches, type ListRequest, type Lister } from "../../../client/listings/lister.ts";
import { CALL_OPTIONS, checkOptions, checkSegment } from "../../../client/validation.ts";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { MACHINE_MANIFEST_SUFFIX, MACHINES_DIRECTORY, RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import type { ListedChild, ListingResult } from "../../../core/listings.ts";
import { EngineError } from "../../../errors.ts";
import type { MachineInfo } from "../api.ts";
import { LOG_HEAD } from "../commands/log-queries.ts";
import { MACHINE_FORMAT_LEVEL, MachineKeys, machineNotFoundError, parseManifest, parseProcessRecord } from "../format.ts";
import { lookUpLog } from "./machine-log.ts";
import { confirmUpgrade } from "./machine-processes.ts";

const MARKER = RESERVED_SEGMENT + MACHINES_DIRECTORY;
/** More than a machine has under its prefix. */
const DIRECTORIES_MAX = 16;

export async function readMachines(
  lister: Lister,
  { prefix, from, limit, read }: ListRequest,
): Promise<InspectionPage & { readonly machines: readonly MachineInfo[] }> {
  const page: ListingResult<string> = await lister.list(lister.spanOf(""), { kind: "machines", from, limit }, read);
  const named = page.items.flatMap((key) => {
    const path = lister.decodeName(key.slice(0, -MACHINE_MANIFEST_SUFFIX.length)) ?? "";
    const at = path.lastIndexOf(MARKER);
    const name = path.slice(at + MARKER.length);
    return at >= 0 && name.startsWith(prefix) ? [{ namespace: path.slice(0, at), name }] : [];
  });
  const machines = await mapInBatches(named, INSPECT_CONCURRENT_READS, (each) => describeMachine(lister, each, read));
  return { machines: machines.flat(), cursor: cursorOf("machines", page.next), isIncomplete: page.isIncomplete };
}

async function describeMachine(
  lister: Lister,
  { namespace, name }: Pick<MachineInfo, "namespace" | "name">,
  read: ListRequest["read"],
): Promise<MachineInfo[]> {
  const keys = new MachineKeys(namespace, name);
  // The head sorts right after the control keys.
  const range = lister.scope.client.range({ start: keys.control, end: `${keys.head}\0` }, read);
  const { kvs } = await range.catch((error: unknown) => {
    if (!EngineError.is(error, "PERMISSION_DENIED")) throw error;
    return { kvs: [] };
  });
  const head = kvs.find((kv) => kv.key === keys.head);
  const [manifest] = kvs.flatMap((kv) => (kv.key === keys.manifest ? (parseManifest(kv.value) ?? []) : []));
  if (head === undefined || manifest === undefined) return [];
  const records = kvs.flatMap((kv) => (kv.key.startsWith(keys.processes) ? (parseProcessRecord(kv.value) ?? []) : []));
  const processes = records.map(({ version, status }) => ({ version, isServing: status === "serving" }));
  const span = lister.spanOf(keys.prefix);
  const query = { kind: "children", prefixBytes: span[0].length, delimiter: "/", sizes: true, limit: DIRECTORIES_MAX } as const;
  const { items }: ListingResult<ListedChild> = await lister.list(span, query, read);
  const storedBytes = items.reduce((sum, { bytes = 0 }) => sum + bytes, 0);
  const { version, stateBytes, entries } = manifest;
  const awaitsUpgrade = records.some(({ upgrade }) => upgrade === "manual") && records.some((each) => each.version > version);
  const info = { name, namespace, version, stateBytes, processes, awaitsUpgrade };
  if (manifest.format === 1)
    return [{ ...info, revision: head.modRevision, tailEntries: head.version - 1 - entries, storedBytes }];
  const lookup = { kind: "machineHead", countAfter: manifest.revision } as const;
  const log = await lookUpLog(
    lister.scope.internalCalls,
    mapKeyToBytes(lister.encode(keys.prefix, "name")),
    lookup,
    LOG_HEAD,
    read,
  );
  return [{ ...info, revision: log.lastRevision, tailEntries: log.entries, storedBytes: storedBytes + log.bytes }];
}

export async function upgradeMachine({ scope }: Lister, name: string, options: CallOptions = {}): Promise<number> {
  checkSegment(name);
  return await confirmUpgrade(scope, new MachineKeys(scope.namespace, name), options);
}

export async function deleteMachine(lister: Lister, name: string, options: CallOptions = {}): Promise<void> {
  checkSegment(name);
  checkOptions(options, CALL_OPTIONS, "options");
  const { client, internalCalls, host } = lister.scope;
  const { prefix, relays } = new MachineKeys("", name);
  const { results } = await client.txn(
    { success: [{ range: { prefix: relays }, keysOnly: true }, { delete: { prefix } }] },
    options,
  );
  const [{ kvs: effects }, { deleted }] = results as Required<typeof results> & { length: 2 };
  const queues = (client as Client).namespace(prefix);
  for (const { key } of effects) await queues.queue(key.slice(relays.length)).destroy(options);
  // The log of a machine without keys expires at once.
  if (host.featureLevel() >= MACHINE_FORMAT_LEVEL) {
    const command = { kind: "trimLog", snapshotRevision: 0, appliedRevision: 0 } as const;
    await internalCalls.runInTxn({}, mapKeyToBytes(lister.encode(prefix, "name")), command, options);
  }
  if (deleted === 0) throw machineNotFoundError(name, `machine ${name} not found`);
}
