/**
 * Which flags and parts each command has. These checks do not depend on the data, and their limits are constants, because
 * members with different settings would diverge. Their order is replicated too, because it decides the rejection.
 */
import { KEY_BYTES_MAX, COMMAND_BYTES_MAX, RECORD_PREFIX_BYTES_MAX } from "../../limits.ts";
import * as header from "./command-header.ts";
import { isTtl } from "../limit-checks.ts";
import type { RejectionCode } from "../rejections.ts";

/** Returns the reason for rejecting a command, or undefined. */
export type CommandLayout = (shape: Readonly<header.CommandShape>) => RejectionCode | undefined;

/** A command that writes a key or a range, and may have these flags. */
export function keyLayout(knownFlags: number): CommandLayout {
  return (shape) => ((shape.flags & ~knownFlags) === 0 ? checkKeyCommand(shape) : "unsupported");
}

function checkKeyCommand(shape: Readonly<header.CommandShape>): RejectionCode | undefined {
  const { op, flags, keyBytes } = shape;
  if (shape.length > COMMAND_BYTES_MAX) return "requestBytes";
  if (op === header.OP_DELETE_RANGE) {
    if (keyBytes > KEY_BYTES_MAX + 1 || shape.valueBytes > KEY_BYTES_MAX + 1) return "keyBytes";
    if ((flags & header.FLAG_NO_END) !== 0 && shape.valueBytes > 0) return "malformed";
  } else {
    if (keyBytes === 0 || keyBytes > KEY_BYTES_MAX) return "keyBytes";
    if (op === header.OP_DELETE_KEY && !isValidDeletion(shape)) return "malformed";
    if (op === header.OP_INCREMENT && shape.valueBytes !== header.AMOUNT_BYTES) return "malformed";
  }
  if ((flags & header.FLAG_EXPECTED) === 0 && shape.expectedBytes > 0) return "malformed";
  if ((flags & header.FLAG_TTL) !== 0) {
    if ((flags & header.FLAG_COMMAND_LEASE) !== 0) return "leaseAndTtl";
    if (!isTtl(shape.ttlMs)) return "ttlMs";
  }
  if ((flags & header.FLAG_COMMAND_LEASE) !== 0 && shape.lease === undefined) return "leaseId";
  if ((flags & header.FLAG_COUNT_SIBLINGS) !== 0 && flags !== (header.FLAG_COUNT_SIBLINGS | header.FLAG_COMMAND_LEASE))
    return "malformed";
  if ((flags & header.FLAG_IGNORE_VALUE) !== 0 && shape.valueBytes > 0) return "malformed";
  if ((flags & header.FLAG_IGNORE_LEASE) !== 0 && (flags & (header.FLAG_TTL | header.FLAG_COMMAND_LEASE)) !== 0)
    return "leaseAndTtl";
  return undefined;
}

function isValidDeletion({ flags, valueBytes, expectedBytes }: Readonly<header.CommandShape>): boolean {
  const isConditional = flags === (header.FLAG_EXPECTED | header.FLAG_COMMAND_LEASE) && expectedBytes === 8;
  return valueBytes === 0 && (isConditional || (flags & ~header.FLAG_PREV_KV) === 0);
}

/** A command that has only a value, of a size that `isValid` accepts. Its content is validated when it is decoded. */
export function valueLayout(isValid: (valueBytes: number) => boolean = () => true): CommandLayout {
  return ({ flags, length, keyBytes, valueBytes, expectedBytes }) => {
    if (flags !== 0) return "unsupported";
    if (length > COMMAND_BYTES_MAX) return "requestBytes";
    return keyBytes === 0 && expectedBytes === 0 && isValid(valueBytes) ? undefined : "malformed";
  };
}

export function sessionLayout(size: number): CommandLayout {
  return ({ flags, keyBytes, valueBytes, expectedBytes }) =>
    flags !== 0 ? "unsupported" : keyBytes === 0 && expectedBytes === 0 && valueBytes === size ? undefined : "malformed";
}

/** A command for a lease, which has these flags, and neither a key nor a value. */
export function leaseLayout(requiredFlags: number, optionalFlags = 0): CommandLayout {
  return ({ flags, length, keyBytes, valueBytes, expectedBytes, lease, ttlMs }) => {
    if ((flags & ~(requiredFlags | optionalFlags)) !== 0) return "unsupported";
    if (length > COMMAND_BYTES_MAX) return "requestBytes";
    if ((flags & requiredFlags) !== requiredFlags || keyBytes + valueBytes + expectedBytes > 0) return "malformed";
    if (lease === undefined) return "leaseId";
    return (flags & header.FLAG_TTL) !== 0 && !isTtl(ttlMs) ? "ttlMs" : undefined;
  };
}

export const DRAIN_LAYOUT: CommandLayout = ({ flags, keyBytes, valueBytes, expectedBytes, lease }) => {
  if ((flags & ~header.FLAG_COMMAND_LEASE) !== 0) return "unsupported";
  if (flags === 0 || valueBytes !== 8 || expectedBytes > 0) return "malformed";
  if (keyBytes === 0 || keyBytes > KEY_BYTES_MAX) return "keyBytes";
  return lease === undefined ? "leaseId" : undefined;
};

/** A feature's command, whose key is a prefix. Its command set validates the value. */
export const RECORD_LAYOUT: CommandLayout = ({ flags, length, keyBytes, expectedBytes }) => {
  if (flags !== 0) return "unsupported";
  if (length > COMMAND_BYTES_MAX) return "requestBytes";
  return keyBytes === 0 || keyBytes > RECORD_PREFIX_BYTES_MAX || expectedBytes > 0 ? "malformed" : undefined;
};
