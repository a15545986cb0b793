/**
 * The encoding of a configuration, used as the payload of a "configuration" entry and in snapshots
 * and snapshot offers. This file also defines the valid member names and IDs. Numbers are
 * little-endian.
 *
 *   configuration  u8 version (2 if sealed) | u8 feature level - 1 | five lists: incoming,
 *                  outgoing, learners, learnersNext, members
 *   list           u16 count | items
 *   id             8 bytes
 *   member         id | u8 flags (1: promotable, 2: isAdded, 4: isLeaving) | name
 *                  | peer address | incarnation | u16 count | client addresses
 *   string         u16 count of UTF-16 code units | the units
 *
 * Strings are stored as UTF-16 so that any JavaScript string round-trips. Decoding never throws: it
 * returns undefined unless the input is exactly one well-formed configuration.
 */
import { wordsToHex } from "../bytes.ts";
import { assert } from "../assert.ts";
import type { Configuration, MemberId, MemberRecord } from "./configuration.ts";
import { MEMBER_NAME_LENGTH_MAX, MEMBERS_MAX, CLIENT_ADDRESSES_MAX, MEMBER_TEXT_LENGTH_MAX } from "../limits.ts";

const CONFIGURATION_VERSION = 1;
/** The same layout. Software that does not know the seal must not read it as an ordinary configuration. */
const SEALED_VERSION = 2;
const FEATURE_LEVEL_MAX = 256;

/** Returns whether the value is a member ID: a string of 16 lowercase hex digits. */
export function isMemberId(id: unknown): id is MemberId {
  return typeof id === "string" && /^[0-9a-f]{16}$/.test(id);
}

/**
 * Returns whether the value is a valid member name: 1 to 255 characters, with no control
 * characters, "=" or ",".
 */
export function isMemberName(name: unknown): name is string {
  return typeof name === "string" && name !== "" && name.length <= MEMBER_NAME_LENGTH_MAX && !/[\p{Cc}=,]/u.test(name);
}

/** Encodes a configuration, which must be well-formed. The caller prepends the log entry header. */
export function encodeConfiguration(configuration: Configuration): Uint8Array {
  assert(isWellFormed(configuration), "an encoded configuration must be well-formed");
  const writer = new Writer(new Uint8Array(encodedBytes(configuration)));
  writer.u8(configuration.isSealed === true ? SEALED_VERSION : CONFIGURATION_VERSION);
  writer.u8(configuration.featureLevel - 1);
  for (const ids of [configuration.incoming, configuration.outgoing, configuration.learners, configuration.learnersNext]) {
    writer.u16(ids.length);
    for (const id of ids) writer.id(id);
  }
  writer.u16(configuration.members.length);
  for (const member of configuration.members) {
    writer.id(member.id);
    writer.u8((member.promotable ? 1 : 0) | (member.isAdded === true ? 2 : 0) | (member.isLeaving === true ? 4 : 0));
    writer.text(member.name);
    writer.text(member.peerAddress);
    writer.text(member.incarnation);
    writer.u16(member.clientAddresses.length);
    for (const address of member.clientAddresses) writer.text(address);
  }
  return writer.bytes;
}

/**
 * Decodes a payload. Returns undefined unless it is exactly one well-formed configuration of a
 * known version.
 */
export function decodeConfiguration(bytes: Uint8Array): Configuration | undefined {
  const reader = new Reader(bytes);
  const version = reader.u8();
  if (version !== CONFIGURATION_VERSION && version !== SEALED_VERSION) return undefined;
  const featureLevel = reader.u8() + 1;
  const incoming = reader.ids();
  const outgoing = reader.ids();
  const learners = reader.ids();
  const learnersNext = reader.ids();
  const members: MemberRecord[] = [];
  const count = Math.min(reader.u16(), MEMBERS_MAX + 1);
  for (let i = 0; i < count && !reader.failed; i++) {
    const id = reader.id();
    const flags = reader.u8();
    if (flags > 7) return undefined;
    const name = reader.text();
    const peerAddress = reader.text();
    const incarnation = reader.text();
    const clientAddresses: string[] = [];
    const addressCount = Math.min(reader.u16(), CLIENT_ADDRESSES_MAX + 1);
    for (let j = 0; j < addressCount && !reader.failed; j++) clientAddresses.push(reader.text());
    let member: MemberRecord = { id, name, peerAddress, clientAddresses, incarnation, promotable: (flags & 1) !== 0 };
    if ((flags & 2) !== 0) member = { ...member, isAdded: true };
    members.push((flags & 4) === 0 ? member : { ...member, isLeaving: true });
  }
  if (reader.failed || !reader.atEnd) return undefined;
  const configuration: Configuration = { incoming, outgoing, learners, learnersNext, members, featureLevel };
  if (!isWellFormed(configuration)) return undefined;
  return version === SEALED_VERSION ? { ...configuration, isSealed: true } : configuration;
}

/**
 * Returns whether a configuration satisfies its invariants: the lists are sorted, no ID is in two
 * mutually exclusive lists, and every ID has exactly one record in `members`.
 */
export function isWellFormed(configuration: Configuration): boolean {
  const { incoming, outgoing, learners, learnersNext, members } = configuration;
  if (members.length > MEMBERS_MAX || !isFeatureLevel(configuration.featureLevel)) return false;
  for (const ids of [incoming, outgoing, learners, learnersNext]) {
    if (!ids.every(isMemberId) || !isAscending(ids)) return false;
  }
  // A configuration may have members but no voters, as on a node that is waiting to learn its
  // cluster. A joint configuration always has voters in both halves.
  if (incoming.length === 0 && outgoing.length > 0) return false;
  if (learners.some((id) => incoming.includes(id) || outgoing.includes(id))) return false;
  if (learnersNext.some((id) => incoming.includes(id) || !outgoing.includes(id))) return false;
  if (!isAscending(members.map((member) => member.id)) || !members.every(isMemberRecord)) return false;
  const referencedIds = new Set([...incoming, ...outgoing, ...learners]);
  return referencedIds.size === members.length && members.every((member) => referencedIds.has(member.id));
}

/** Returns whether the value is a valid feature level: an integer from 1 to 256. */
export function isFeatureLevel(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 1 && (value as number) <= FEATURE_LEVEL_MAX;
}

/** Returns whether the record can be encoded. */
export function isMemberRecord(member: MemberRecord): boolean {
  const texts = [member.name, member.peerAddress, member.incarnation, ...member.clientAddresses];
  return (
    isMemberId(member.id) &&
    member.clientAddresses.length <= CLIENT_ADDRESSES_MAX &&
    texts.every((text) => typeof text === "string" && text.length <= MEMBER_TEXT_LENGTH_MAX)
  );
}

function isAscending(ids: readonly MemberId[]): boolean {
  return ids.every((id, i) => i === 0 || (ids[i - 1] as MemberId) < id);
}

function encodedBytes(configuration: Configuration): number {
  const { incoming, outgoing, learners, learnersNext, members } = configuration;
  let bytes = 2 + 5 * 2 + 8 * (incoming.length + outgoing.length + learners.length + learnersNext.length);
  for (const member of members) {
    bytes += 8 + 1 + 2;
    for (const text of [member.name, member.peerAddress, member.incarnation, ...member.clientAddresses])
      bytes += 2 + 2 * text.length;
  }
  return bytes;
}

class Writer {
  readonly bytes: Uint8Array;
  readonly #view: DataView;
  #offset = 0;

  constructor(bytes: Uint8Array) {
    this.bytes = bytes;
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  }

  u8(value: number): void {
    this.#view.setUint8(this.#offset, value);
    this.#offset += 1;
  }

  u16(value: number): void {
    this.#view.setUint16(this.#offset, value, true);
    this.#offset += 2;
  }

  id(id: MemberId): void {
    this.#view.setUint32(this.#offset, Number.parseInt(id.slice(8), 16), true);
    this.#view.setUint32(this.#offset + 4, Number.parseInt(id.slice(0, 8), 16), true);
    this.#offset += 8;
  }

  text(text: string): void {
    this.u16(text.length);
    for (let i = 0; i < text.length; i++) this.u16(text.charCodeAt(i));
  }
}

/** Reading past the end returns zeros and sets `failed`, so the caller has to check only once. */
class Reader {
  readonly #view: DataView;
  #offset = 0;
  failed = false;

  constructor(bytes: Uint8Array) {
    this.#view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  }

  get atEnd(): boolean {
    return this.#offset === this.#view.byteLength;
  }

  u8(): number {
    return this.#has(1) ? this.#view.getUint8(this.#offset++) : 0;
  }

  u16(): number {
    if (!this.#has(2)) return 0;
    this.#offset += 2;
    return this.#view.getUint16(this.#offset - 2, true);
  }

  id(): MemberId {
    if (!this.#has(8)) return "";
    const low = this.#view.getUint32(this.#offset, true);
    const high = this.#view.getUint32(this.#offset + 4, true);
    this.#offset += 8;
    return wordsToHex(high, low);
  }

  ids(): readonly MemberId[] {
    const ids: MemberId[] = [];
    const count = this.u16();
    if (count > MEMBERS_MAX) this.failed = true;
    for (let i = 0; i < count && !this.failed; i++) ids.push(this.id());
    return ids;
  }

  text(): string {
    const units = this.u16();
    if (units > MEMBER_TEXT_LENGTH_MAX || !this.#has(2 * units)) {
      this.failed = true;
      return "";
    }
    let text = "";
    for (let i = 0; i < units; i++) text += String.fromCharCode(this.u16());
    return text;
  }

  #has(bytes: number): boolean {
    if (this.#offset + bytes > this.#view.byteLength) this.failed = true;
    return !this.failed;
  }
}
