/** Converts etcd's users and roles to the auth records of the internal snapshot stream. */
import { mapKey } from "../core/bytes.ts";
import { asciiJson } from "../core/ascii-json.ts";
import { isPasswordHash } from "../core/kv/auth/auth-change.ts";
import type { Grant } from "../core/kv/auth/grants.ts";
import { MalformedMessage } from "../wire/codec/proto-reader.ts";
import { ETCD_ACCESS_TYPES } from "./format.ts";
import { forEachField } from "./proto-fields.ts";

/** Takes an authpb.User. Throws MalformedMessage. */
export function userRecordText(message: Uint8Array, warn: (text: string) => void): string {
  let user = "";
  let hash = "";
  let hasNoPassword = false;
  const roles: string[] = [];
  forEachField(message, (tag, reader) => {
    if (tag === 0x0a) user = reader.text();
    else if (tag === 0x12) hash = mapKey(reader.view());
    else if (tag === 0x1a) roles.push(reader.text());
    else if (tag === 0x22) hasNoPassword = readNoPassword(reader.view()) ?? hasNoPassword;
    else reader.skip(tag);
  });
  const hasPassword = !hasNoPassword && isPasswordHash(hash);
  /**
   * @message has no valid bcrypt hash
   * That user cannot authenticate by password until you set a new one.
   */
  if (!hasNoPassword && !hasPassword)
    warn(`user ${JSON.stringify(user)} has no valid bcrypt hash, and is imported without a password`);
  return asciiJson({ user, hash: hasPassword ? hash : undefined, since: 1, roles });
}

/** Returns the `no_password` field of an authpb.UserAddOptions, or undefined if it is absent. */
function readNoPassword(message: Uint8Array): boolean | undefined {
  let noPassword: boolean | undefined;
  forEachField(message, (tag, reader) => {
    if (tag === 0x08) noPassword = reader.bool();
    else reader.skip(tag);
  });
  return noPassword;
}

/** Takes an authpb.Role. Throws MalformedMessage. */
export function roleRecordText(message: Uint8Array): string {
  let role = "";
  const grants = new Map<string, Grant>();
  const addGrant = ([access, key, end]: Grant): void => {
    const start = key || "\0";
    // Early versions of etcd accepted ranges that contain no key.
    const isEmpty = end === "" ? key === "" : end !== "\0" && start >= end;
    if (isEmpty) return;
    const range = JSON.stringify([start, end]);
    // etcd can hold several permissions on one range, and grants their union.
    const earlierAccess = grants.get(range)?.[0] ?? access;
    grants.set(range, [earlierAccess === access ? access : "readwrite", start, end]);
  };
  forEachField(message, (tag, reader) => {
    if (tag === 0x0a) role = reader.text();
    else if (tag === 0x12) addGrant(readPermission(reader.view()));
    else reader.skip(tag);
  });
  return asciiJson({ role, grants: [...grants.values()] });
}

function readPermission(message: Uint8Array): Grant {
  let type = 0;
  let key = "";
  let end = "";
  forEachField(message, (tag, reader) => {
    if (tag === 0x08) type = reader.int32();
    else if (tag === 0x12) key = mapKey(reader.view());
    else if (tag === 0x1a) end = mapKey(reader.view());
    else reader.skip(tag);
  });
  const access = ETCD_ACCESS_TYPES[type];
  if (access === undefined) throw new MalformedMessage(`permission type ${type}`);
  return [access, key, end];
}
