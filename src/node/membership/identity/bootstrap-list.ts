/**
 * The configured bootstrap list: the names of a cluster's initial members and the addresses at
 * which they contact each other.
 */
import { encodeText } from "../../../host/text.ts";

/** A bootstrap list is truncated to this length in messages, which must fit the string limit of bootstrap frames. */
const BOOTSTRAP_LIST_TEXT_LENGTH_MAX = 400;

type BootstrapList = Readonly<Record<string, string>>;

/** Returns the list sorted by name. The first member coordinates the bootstrap. */
export function sortedInitialMembers(list: BootstrapList): readonly { readonly name: string; readonly address: string }[] {
  return Object.entries(list)
    .map(([name, address]) => ({ name, address }))
    .sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** Formats the list for display, truncating it if long. */
export function formatBootstrapList(list: BootstrapList): string {
  const text = sortedInitialMembers(list)
    .map(({ name, address }) => `${name}=${address}`)
    .join(", ");
  return text.length > BOOTSTRAP_LIST_TEXT_LENGTH_MAX ? `${text.slice(0, BOOTSTRAP_LIST_TEXT_LENGTH_MAX)}...` : text;
}

/** Returns whether a list, or its absence, describes a single-node cluster. */
export function isSingleNodeList(list: BootstrapList | undefined): boolean {
  return list === undefined || Object.keys(list).length === 1;
}

/**
 * Returns a digest of the list and the kind of replicated state. Bootstrapping members compare it
 * to detect immediately that they intend different clusters.
 */
export function listDigest(list: BootstrapList): string {
  const lines = Object.entries(list).map(([name, address]) => `${name}=${address}`);
  return fnvDigest(`cluster\n${lines.sort().join("\n")}`);
}

/** Returns the form in which members compare bootstrap tokens. */
export function tokenDigest(token: string | undefined): string | undefined {
  return token === undefined ? undefined : fnvDigest(token);
}

/** Returns a 64-bit FNV-1a hash as 16 hex digits. */
function fnvDigest(text: string): string {
  let hash = 0xcbf29ce484222325n;
  for (const byte of encodeText(text)) hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
  // FNV maps similar inputs to similar digests, so mix the bits.
  hash = BigInt.asUintN(64, (hash ^ (hash >> 33n)) * 0xff51afd7ed558ccdn);
  hash ^= hash >> 33n;
  return hash.toString(16).padStart(16, "0");
}
