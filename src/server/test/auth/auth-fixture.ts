/** Sets up users, roles and keys through etcd's API, so it works with any server. */
import assert from "node:assert/strict";
import { bytes } from "../wire.ts";
import { OK } from "./outcomes.ts";
import { call, type RpcResult, type Call, type ResponseOf, type RpcName, type RpcTransports } from "./transports.ts";

export const READ = 0;
export const WRITE = 1;
export const READ_WRITE = 2;

/** A permission's type, key and optional range end. */
export type PermissionSpec = readonly [type: number, key: string, end?: string];

export const passwordOf = (user: string): string => `password of ${user}`;

/** Converts a small number to a lease or member ID. */
export const idOf = (number: number): string => number.toString(16).padStart(16, "0");

/** Returns the request fields for a key or range. */
export function keys(key: string, end = ""): { readonly key: Uint8Array; readonly range_end: Uint8Array } {
  return { key: bytes(key), range_end: bytes(end) };
}

export function grant(role: string, [permType, key, end]: PermissionSpec): Call {
  return call("Auth.RoleGrantPermission", { name: role, perm: { permType, ...keys(key, end) } });
}

/** One server's users and roles, with each user's latest token. */
export class AuthFixture {
  readonly transports: RpcTransports;
  readonly tokens: Map<string, string> = new Map();

  constructor(transports: RpcTransports) {
    this.transports = transports;
  }

  /** Makes a call with a user's token, or with none if the user has not authenticated. */
  callAs<Name extends RpcName>(user: string, rpc: Call<Name>, timeoutMs?: number): Promise<RpcResult<ResponseOf<Name>>> {
    const token = this.tokens.get(user);
    return this.transports.grpc(rpc, token === undefined ? [] : ["token", token], timeoutMs);
  }

  /** Makes a call as root and throws unless it succeeds. */
  async mustCall<Name extends RpcName>(rpc: Call<Name>): Promise<ResponseOf<Name>> {
    const result = await this.callAs("root", rpc);
    assert.equal(result.outcome, OK, `${rpc.name}: ${result.outcome}`);
    return result.messages[0]!;
  }

  /** Adds a user, granting any permissions through a role of the same name. */
  async addUser(name: string, ...permissions: readonly PermissionSpec[]): Promise<void> {
    await this.mustCall(call("Auth.UserAdd", { name, password: passwordOf(name) }));
    if (permissions.length > 0) await this.addRole(name, name, ...permissions);
  }

  async addRole(user: string, role: string, ...permissions: readonly PermissionSpec[]): Promise<void> {
    await this.mustCall(call("Auth.RoleAdd", { name: role }));
    await Promise.all(permissions.map((permission) => this.mustCall(grant(role, permission))));
    await this.mustCall(call("Auth.UserGrantRole", { user, role }));
  }

  /** Adds root, enables auth, and authenticates root and the given users. */
  async enable(...users: readonly string[]): Promise<void> {
    await this.addUser("root");
    await this.addRole("root", "root");
    await this.mustCall(call("Auth.AuthEnable"));
    await Promise.all(["root", ...users].map((user) => this.authenticate(user)));
  }

  async authenticate(name: string, password: string = passwordOf(name)): Promise<string> {
    const result = await this.transports.grpc(call("Auth.Authenticate", { name, password }));
    assert.equal(result.outcome, OK, `failed to authenticate ${name}: ${result.outcome}`);
    this.tokens.set(name, result.messages[0]!.token);
    return result.messages[0]!.token;
  }

  async put(key: string, lease = 0, value = "v"): Promise<void> {
    await this.mustCall(call("KV.Put", { key: bytes(key), value: bytes(value), lease: idOf(lease) }));
  }

  async addLeases(...leases: readonly number[]): Promise<void> {
    await Promise.all(leases.map((lease) => this.mustCall(call("Lease.LeaseGrant", { ID: idOf(lease), TTL: 600 }))));
  }
}
