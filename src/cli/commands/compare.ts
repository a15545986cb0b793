/** `compare` verifies that two live clusters hold the same data. It uses only etcd's API, so either may be etcd. */
import { compareBytes, equalBytes, keyAfter, mapKey } from "../../core/bytes.ts";
import { GrpcStatus } from "../../rpc/index.ts";
import type { ProtoMessage } from "../../wire/schema/messages.ts";
import type { CliCommand, CommandResult } from "../command.ts";
import { usageError } from "../exit.ts";
import { withRemote, remoteCommand, hasRpcStatus, type Remote } from "../remote.ts";
import { splitEndpoints } from "../connection.ts";
import { ZERO_KEY } from "../key-range.ts";
import { joinLines } from "../output.ts";

/** `compare` reads pages of about this size. Pages are large because etcd counts all remaining keys for each one. */
const COMPARE_PAGE_BYTES = 8 << 20;
const COMPARE_PAGE_KEYS_MAX = 20_000;
/** Number of leases, users or roles that `compare` requests at once. */
const COMPARE_CONCURRENT_CALLS = 64;
/** `compare` prints this many differences, and only counts the rest. */
const COMPARE_DIFFERENCES_SHOWN = 20;

type Kv = ProtoMessage<"mvccpb.KeyValue">;
type Report = (difference: string) => void;
/** A lease's TTL in seconds, or a text that describes a user or role. */
type Description = number | string;

const KV_FIELDS = ["create_revision", "mod_revision", "version", "lease"] as const;

export const compare: CliCommand = remoteCommand("compare <other>")
  .description("Verify that the cluster at OTHER holds the same keys, leases, users and roles as the one at --endpoints.")
  .notes(
    "Either cluster may be etcd. Both are accessed with the same certificates and credentials. Stop the writers first.",
    "Keys are compared with their values, revisions, versions and leases. Passwords and history are not compared.",
    "Exits with status 1 if the clusters differ.",
  )
  .runs((first, line, io) =>
    withRemote(line, io, (second) => compareClusters(first, second), splitEndpoints(line.positional("other"))),
  );

async function compareClusters(first: Remote, second: Remote): Promise<CommandResult> {
  const shown: string[] = [];
  let count = 0;
  const report: Report = (difference) => void (count++ < COMPARE_DIFFERENCES_SHOWN && shown.push(difference));
  const headers = await Promise.all(
    [first, second].map(async (remote) => (await remote.call("etcdserverpb.KV", "Range", { key: ZERO_KEY })).header!),
  );
  if (first.endpoints.some((endpoint) => second.endpoints.includes(endpoint)))
    throw usageError("OTHER and --endpoints name the same server");
  const revisions = headers.map(({ revision }) => revision);
  const keys = await compareKeys(scanKeys(first, revisions[0]!), scanKeys(second, revisions[1]!), report);
  const [left, right] = await Promise.all([describeLeasesAndAuth(first), describeLeasesAndAuth(second)]);
  for (const name of new Set([...left.keys(), ...right.keys()]))
    if (!isSame(left.get(name), right.get(name)))
      report(`${name}: ${toText(left.get(name))} in the first cluster, ${toText(right.get(name))} in the second`);
  const verdict = count === 0 ? "the clusters hold the same data" : `the clusters differ in ${count} items`;
  const summary = `${verdict}: ${keys} keys, at revisions ${revisions.join(" and ")}`;
  const json = { equal: count === 0, keys, revisions, differenceCount: count, differences: shown };
  return { json, text: joinLines([...shown, summary]), isNegative: count > 0 };
}

/** d-engine reports a TTL rounded down to whole seconds, and exports it rounded up. */
const isSame = (left: Description | undefined, right: Description | undefined): boolean =>
  typeof left === "number" && typeof right === "number" ? Math.abs(left - right) <= 1 : left === right;

const toText = (item: Description = "missing"): string => (typeof item === "number" ? `a TTL of ${item} s` : item);

/** Yields all keys at one revision. The page size adapts to the size of the values. */
async function* scanKeys(remote: Remote, revision: number): AsyncGenerator<Kv, undefined> {
  let key: Uint8Array = ZERO_KEY;
  for (let limit = 16; ;) {
    let page;
    try {
      page = await remote.call("etcdserverpb.KV", "Range", { key, range_end: ZERO_KEY, revision, limit });
    } catch (error) {
      if (limit === 1 || !hasRpcStatus(error, GrpcStatus.RESOURCE_EXHAUSTED)) throw error;
      limit = Math.ceil(limit / 8);
      continue;
    }
    yield* page.kvs;
    if (!page.more) return;
    key = keyAfter(page.kvs.at(-1)!.key);
    const bytes = page.kvs.reduce((sum, kv) => sum + kv.key.length + kv.value.length, 0);
    limit = Math.min(COMPARE_PAGE_KEYS_MAX, 4 * limit, Math.ceil((page.kvs.length * COMPARE_PAGE_BYTES) / bytes));
  }
}

/** Returns the number of distinct keys. */
async function compareKeys(
  first: AsyncIterator<Kv, undefined>,
  second: AsyncIterator<Kv, undefined>,
  report: Report,
): Promise<number> {
  const name = ({ key }: Kv): string => `key ${JSON.stringify(Buffer.from(key).toString())}`;
  let left = (await first.next()).value;
  let right = (await second.next()).value;
  let keys = 0;
  for (; left !== undefined || right !== undefined; keys++) {
    const order = left === undefined ? 1 : right === undefined ? -1 : compareBytes(left.key, right.key);
    if (order !== 0) report(`${name(order < 0 ? left! : right!)}: only in the ${order < 0 ? "first" : "second"} cluster`);
    else {
      const fields: string[] = equalBytes(left!.value, right!.value) ? [] : ["value"];
      for (const field of KV_FIELDS) if (left![field] !== right![field]) fields.push(field);
      if (fields.length > 0) report(`${name(left!)}: different ${fields.join(", ")}`);
    }
    if (order <= 0) left = (await first.next()).value;
    if (order >= 0) right = (await second.next()).value;
  }
  return keys;
}

/** Returns a comparable description of each lease, user and role, by name. */
async function describeLeasesAndAuth(remote: Remote): Promise<ReadonlyMap<string, Description>> {
  const items = new Map<string, Description>();
  const describe = async <T>(list: readonly T[], get: (item: T) => Promise<readonly [string, Description]>): Promise<void> => {
    for (let at = 0; at < list.length; at += COMPARE_CONCURRENT_CALLS)
      for (const item of await Promise.all(list.slice(at, at + COMPARE_CONCURRENT_CALLS).map(get))) items.set(...item);
  };
  await describe((await remote.call("etcdserverpb.Lease", "LeaseLeases", {})).leases, async ({ ID }) => {
    const { grantedTTL } = await remote.call("etcdserverpb.Lease", "LeaseTimeToLive", { ID });
    // etcd raises shorter TTLs to its minimum, which is 2 seconds by default.
    return [`lease ${ID}`, Math.max(2, grantedTTL)];
  });
  await describe((await remote.call("etcdserverpb.Auth", "UserList", {})).users, async (name) => {
    const { roles } = await remote.call("etcdserverpb.Auth", "UserGet", { name });
    return [`user ${JSON.stringify(name)}`, `roles ${JSON.stringify(roles.toSorted())}`];
  });
  await describe((await remote.call("etcdserverpb.Auth", "RoleList", {})).roles, async (role) => {
    // The root role allows everything, and versions of etcd describe that differently.
    const perm = role === "root" ? [] : (await remote.call("etcdserverpb.Auth", "RoleGet", { role })).perm;
    const permissions = perm.map(({ permType, key, range_end: end }) => JSON.stringify([permType, mapKey(key), mapKey(end)]));
    return [`role ${JSON.stringify(role)}`, `permissions [${permissions.toSorted().join(",")}]`];
  });
  return items;
}
