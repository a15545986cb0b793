/** Sets up users, roles and keys through etcd's API, so it works with any server. */
import assert from "node:assert/strict";
import { bytes } from "../wire.ts";
import { OK } from "./outcomes.ts";
import { call, type Answer, type Call, type ResponseOf, type RpcName, type Ways } from "./ways.ts";

export const READ = 0;
export const WRITE = 1;
export const READ_WRITE = 2;

/** A permission's type, key and optional range end. */
export type Right = readonly [type: number, key: string, end?: string];

export const passwordOf = (user: string): string => `password of ${user}`;

/** Converts a small number to a lease or member ID. */
export const idOf = (number: number): string => number.toString(16).padStart(16, "0");

/** Returns the request fields for a key or range. */
export function keys(key: string, end = ""): { readonly key: Uint8Array; readonly range_end: Uint8Array } {
  return { key: bytes(key), range_end: bytes(end) };
}

export function grant(role: string, [permType, key, end]: Right): Call {
  return call("Auth.RoleGrantPermission", { name: role, perm: { permType, ...keys(key, end) } });
}

/** One server's users and roles, with each user's latest token. */
export class ServerAccounts {
  readonly ways: Ways;
  readonly tokens: Map<string, string> = new Map();

  constructor(ways: Ways) {
    this.ways = ways;
  }

  /** Makes a call with a user's token, or with none if the user has not authenticated. */
  ask<Name extends RpcName>(user: string, asked: Call<Name>, timeoutMs?: number): Promise<Answer<ResponseOf<Name>>> {
    const token = this.tokens.get(user);
    return this.ways.grpc(asked, token === undefined ? [] : ["token", token], timeoutMs);
  }

  /** Makes a call as root and throws unless it succeeds. */
  async must<Name extends RpcName>(asked: Call<Name>): Promise<ResponseOf<Name>> {
    const answer = await this.ask("root", asked);
    assert.equal(answer.outcome, OK, `${asked.name}: ${answer.outcome}`);
    return answer.messages[0]!;
  }

  /** Adds a user, granting any permissions through a role of the same name. */
  async addUser(name: string, ...rights: readonly Right[]): Promise<void> {
    await this.must(call("Auth.UserAdd", { name, password: passwordOf(name) }));
    if (rights.length > 0) await this.addRole(name, name, ...rights);
  }

  async addRole(user: string, role: string, ...rights: readonly Right[]): Promise<void> {
    await this.must(call("Auth.RoleAdd", { name: role }));
    await Promise.all(rights.map((right) => this.must(grant(role, right))));
    await this.must(call("Auth.UserGrantRole", { user, role }));
  }

  /** Adds root, enables auth, and authenticates root and the given users. */
  async enable(...users: readonly string[]): Promise<void> {
    await this.addUser("root");
    await this.addRole("root", "root");
    await this.must(call("Auth.AuthEnable"));
    await Promise.all(["root", ...users].map((user) => this.logIn(user)));
  }

  async logIn(name: string, password: string = passwordOf(name)): Promise<string> {
    const answer = await this.ways.grpc(call("Auth.Authenticate", { name, password }));
    assert.equal(answer.outcome, OK, `failed to authenticate ${name}: ${answer.outcome}`);
    this.tokens.set(name, answer.messages[0]!.token);
    return answer.messages[0]!.token;
  }

  async put(key: string, lease = 0, value = "v"): Promise<void> {
    await this.must(call("KV.Put", { key: bytes(key), value: bytes(value), lease: idOf(lease) }));
  }

  async addLeases(...leases: readonly number[]): Promise<void> {
    await Promise.all(leases.map((lease) => this.must(call("Lease.LeaseGrant", { ID: idOf(lease), TTL: 600 }))));
  }
}
