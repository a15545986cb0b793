/**
 * The founding list of the settings: the names of the members that found a cluster, with the
 * addresses at which they ask each other.
 */
import { encodeText } from "../../host/text.ts";
import type { Identity } from "../context/node-context.ts";

type FoundingList = Readonly<Record<string, string>>;

/** The most members that a cluster may be founded with. */
export const FOUNDING_LIST_MAX = 64;
/** The longest text of a founding list in messages. */
const TEXT_LENGTH_MAX = 400;

/** Returns the list, sorted by name. The first is the founder. */
export function foundingMembers(list: FoundingList): readonly { readonly name: string; readonly address: string }[] {
  return Object.entries(list)
    .map(([name, address]) => ({ name, address }))
    .sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** Returns the list as a text for people. A long one is cut. */
export function foundingText(list: FoundingList): string {
  const text = foundingMembers(list)
    .map(({ name, address }) => `${name}=${address}`)
    .join(", ");
  return text.length > TEXT_LENGTH_MAX ? `${text.slice(0, TEXT_LENGTH_MAX)}...` : text;
}

/** Tells whether a list, or the lack of one, makes a cluster of one. */
export function isAlone(list: FoundingList | undefined): boolean {
  return list === undefined || Object.keys(list).length === 1;
}

/**
 * Returns a digest of the list and of what the cluster replicates. Members compare it while they
 * wait for their cluster, so they notice at once if they do not mean the same one.
 */
export function listDigest(list: FoundingList, state: Identity["state"]): string {
  const lines = Object.entries(list).map(([name, address]) => `${name}=${address}`);
  return digestOf(`${state === "user" ? "state machine" : "cluster"}\n${lines.sort().join("\n")}`);
}

/** Returns the form in which members compare bootstrap tokens. */
export function tokenDigest(token: string | undefined): string | undefined {
  return token === undefined ? undefined : digestOf(token);
}

/** Returns 64 bits of FNV-1a as 16 hex digits. */
function digestOf(text: string): string {
  let hash = 0xcbf29ce484222325n;
  for (const byte of encodeText(text)) hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
  // FNV gives similar texts similar digests. These steps mix the bits.
  hash = BigInt.asUintN(64, (hash ^ (hash >> 33n)) * 0xff51afd7ed558ccdn);
  hash ^= hash >> 33n;
  return hash.toString(16).padStart(16, "0");
}
