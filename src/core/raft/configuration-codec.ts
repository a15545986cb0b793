/**
 * Validates configurations, and encodes them as the payload of a "configuration" entry. That is the same
 * JSON as in snapshot metadata. This file also defines the valid member names and IDs.
 */
import { asciiJson, isListOf, parseAsciiJson, parsedFields } from "../ascii-json.ts";
import { mapKeyToBytes } from "../bytes.ts";
import { assert } from "../assert.ts";
import type { Configuration, MemberId, MemberRecord, Win } from "./configuration.ts";
import { isCount } from "../count.ts";
import { MEMBER_NAME_LENGTH_MAX, MEMBERS_MAX, CLIENT_ADDRESSES_MAX, WINS_MAX } from "../limits.ts";

/**
 * Maximum length of each string in a member's record, in UTF-16 code units. It bounds the size of a
 * configuration.
 */
const MEMBER_TEXT_LENGTH_MAX = 1_024;
const FEATURE_LEVEL_MAX = 256;
const OPTIONAL_FIELDS = ["isSealed", "tiebreaker", "outgoingTiebreaker", "wins", "needsClusterLease"] as const;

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
  return mapKeyToBytes(asciiJson(configuration));
}

/** Returns undefined unless the payload is exactly one well-formed configuration. */
export function decodeConfiguration(bytes: Uint8Array): Configuration | undefined {
  return parseConfiguration(parseAsciiJson(bytes));
}

/** Validates untrusted JSON. Returns undefined unless it is a well-formed configuration. */
export function parseConfiguration(value: unknown): Configuration | undefined {
  const { incoming, outgoing, learners, learnersNext, members, featureLevel, ...rest } = parsedFields(value);
  const isIdList = (list: unknown): list is readonly MemberId[] => isListOf(list, MEMBERS_MAX, isMemberId);
  if (!isIdList(incoming) || !isIdList(outgoing) || !isIdList(learners) || !isIdList(learnersNext)) return undefined;
  if (!isListOf(members, MEMBERS_MAX, isMemberRecord) || !isFeatureLevel(featureLevel)) return undefined;
  const optional = Object.fromEntries(OPTIONAL_FIELDS.flatMap((name) => (rest[name] === undefined ? [] : [[name, rest[name]]])));
  const configuration: Configuration = { incoming, outgoing, learners, learnersNext, members, featureLevel, ...optional };
  return isWellFormed(configuration) ? configuration : undefined;
}

/**
 * Returns whether a configuration satisfies its invariants: the lists are sorted, no ID is in two
 * mutually exclusive lists, and every ID has exactly one record in `members`.
 */
export function isWellFormed(configuration: Configuration): boolean {
  const { incoming, outgoing, learners, learnersNext, members } = configuration;
  if (members.length > MEMBERS_MAX || !isFeatureLevel(configuration.featureLevel)) return false;
  if (!isMark(configuration.isSealed) || !isMark(configuration.needsClusterLease)) return false;
  if (!isTiebreakerOf(incoming, configuration.tiebreaker) || !isTiebreakerOf(outgoing, configuration.outgoingTiebreaker))
    return false;
  if (configuration.wins !== undefined && !isListOf(configuration.wins, WINS_MAX, isWin)) return false;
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

export function isMemberRecord(value: unknown): value is MemberRecord {
  const { id, name, peerAddress, incarnation, clientAddresses, promotable, isAdded, isLeaving, isStopped } = parsedFields(value);
  const isText = (text: unknown): text is string => typeof text === "string" && text.length <= MEMBER_TEXT_LENGTH_MAX;
  if (!isMemberId(id) || ![name, peerAddress, incarnation].every(isText)) return false;
  return (
    isListOf(clientAddresses, CLIENT_ADDRESSES_MAX, isText) &&
    typeof promotable === "boolean" &&
    isMark(isAdded) &&
    isMark(isLeaving) &&
    isMark(isStopped)
  );
}

function isTiebreakerOf(half: readonly MemberId[], name: unknown): boolean {
  return name === undefined || (half.length === 2 && isTiebreaker(name));
}

/** The name becomes part of an object's name, so it must not be able to leave its directory. */
export function isTiebreaker(name: unknown): name is string {
  return typeof name === "string" && /^[0-9a-f]{16}(-\d{1,16}){2}$/.test(name);
}

function isWin(value: unknown): value is Win {
  const { tiebreaker, winner, loser, revision } = parsedFields(value);
  return isTiebreaker(tiebreaker) && isMemberId(winner) && isMemberId(loser) && isCount(revision);
}

/** A mark is either true or absent. */
function isMark(value: unknown): boolean {
  return value === undefined || value === true;
}

function isAscending(ids: readonly MemberId[]): boolean {
  return ids.every((id, i) => i === 0 || (ids[i - 1] as MemberId) < id);
}
