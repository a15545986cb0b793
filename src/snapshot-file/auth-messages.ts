/** Converts etcd's users and roles to the auth records of the internal snapshot stream. */
import { mapKey } from "../core/bytes.ts";
import { asciiJson } from "../core/ascii-json.ts";
import { isPasswordHash } from "../core/kv/auth/auth-change.ts";
import type { Grant } from "../core/kv/auth/grants.ts";
import { MalformedMessage, ProtoReader } from "../wire/codec/proto-reader.ts";
import { ETCD_ACCESS_TYPES } from "./format.ts";

/** Calls `read` with each field's tag. A field for which it returns false is skipped. */
export function forEachField(message: Uint8Array, read: (tag: number, reader: ProtoReader) => unknown): void {
  const reader = new ProtoReader(message);
  while (reader.offset < reader.end) {
    const tag = reader.tag();
    if (read(tag, reader) === false) reader.skip(tag);
  }
}

/** Takes an authpb.User. Throws MalformedMessage. */
export function userRecordText(message: Uint8Array, warn: (text: string) => void): string {
  let user = "";
  let hash = "";
  let hasNoPassword = false;
  const roles: string[] = [];
  forEachField(message, (tag, reader) => {
    if (tag === 0x0a) return (user = reader.text());
    if (tag === 0x12) return (hash = mapKey(reader.view()));
    if (tag === 0x1a) return roles.push(reader.text());
    return (
      tag === 0x22 && forEachField(reader.view(), (inner, options) => inner === 0x08 && void (hasNoPassword = options.bool()))
    );
  });
  const hasPassword = !hasNoPassword && isPasswordHash(hash);
  if (!hasNoPassword && !hasPassword)
    warn(`user ${JSON.stringify(user)} has no valid bcrypt hash, and is imported without a password`);
  return asciiJson({ user, hash: hasPassword ? hash : undefined, since: 1, roles });
}

/** Takes an authpb.Role. Throws MalformedMessage. */
export function roleRecordText(message: Uint8Array): string {
  let role = "";
  const grants = new Map<string, Grant>();
  forEachField(message, (tag, reader) => {
    if (tag === 0x0a) return (role = reader.text());
    if (tag !== 0x12) return false;
    const [access, key, end] = readPermission(reader.view());
    // Early versions of etcd accepted ranges that contain no key.
    if (end === "" ? key === "" : end !== "\0" && (key || "\0") >= end) return true;
    const range = JSON.stringify([key || "\0", end]);
    // etcd can hold several permissions on one range, and grants their union.
    return grants.set(range, [(grants.get(range)?.[0] ?? access) === access ? access : "readwrite", key || "\0", end]);
  });
  return asciiJson({ role, grants: [...grants.values()] });
}

function readPermission(message: Uint8Array): Grant {
  let type = 0;
  let key = "";
  let end = "";
  forEachField(message, (tag, reader) => {
    if (tag === 0x08) return (type = reader.int32());
    if (tag === 0x12) return (key = mapKey(reader.view()));
    return tag === 0x1a && (end = mapKey(reader.view()));
  });
  const access = ETCD_ACCESS_TYPES[type];
  if (access === undefined) throw new MalformedMessage(`permission type ${type}`);
  return [access, key, end];
}
