/**
 * Tries a request as every kind of user on a server with planted secrets. Unauthorized users must
 * get the right rejection, change nothing and see no secret. All others must be served.
 */
import assert from "node:assert/strict";
import { until } from "../../../host/test/until.ts";
import type { Engine } from "../../../index.ts";
import type { Server } from "../../serve.ts";
import { bytes, startServed, type CleanupScope } from "../wire.ts";
import { idOf, keys, passwordOf, READ, READ_WRITE, AuthFixture, WRITE } from "./auth-fixture.ts";
import { BAD_TOKEN, DENIED, NO_USER, OK } from "./outcomes.ts";
import { call, RpcTransports } from "./transports.ts";

/**
 * "nobody" sends no token. "stale" is an administrator whose token predates a password change.
 * "plain" has no role, and "other" has full permissions on another prefix. The next three may read,
 * write, or do both under "s/".
 */
const USERS = ["nobody", "junk", "stale", "plain", "other", "reader", "writer", "both", "root"] as const;
type User = (typeof USERS)[number];

type Requirement = "nothing" | "no bad token" | "any user" | "read" | "write" | "read and write" | "to be the reader" | "root";

/** The users who are served, by required permission. */
const AUTHORIZED_USERS: Readonly<Record<Requirement, readonly User[]>> = {
  nothing: USERS,
  "no bad token": ["nobody", ...USERS.slice(3)],
  "any user": USERS.slice(3),
  read: ["reader", "both", "root"],
  write: ["writer", "both", "root"],
  "read and write": ["both", "root"],
  "to be the reader": ["reader", "root"],
  root: ["root"],
};

/** No request mentions a secret, so no response can merely echo one. */
const SECRETS = { key: "hidden-key", value: "hidden-value", account: "hidden-account" } as const;
/** This key has the secret value and the lease `SECRET_LEASE`, as does the secret key next to it. */
export const KEY = "s/k";
export const SECRET_LEASE: string = idOf(1);
/** The candidate with this lease leads the election "s/e" and has proclaimed the secret value. */
export const CANDIDATE_LEASE: string = idOf(2);
/** A lease with no keys. */
export const EMPTY_LEASE: string = idOf(3);
/** A well-formed handle of a claim that does not exist. */
export const ENDED_CLAIM: string = `${idOf(4)}-1-0-0-ag`;

/** A request's required permissions, and its behavior when served. */
export interface Expectation {
  readonly required: Requirement;
  /** The outcome for authorized users. Default: OK. */
  readonly served?: string | RegExp;
  /** Whether the response contains a secret, which proves that the secret search works. */
  readonly reveals?: boolean;
  /** Whether the stream is silent until its key is written. */
  readonly waitsForEvent?: boolean;
  /** Reverts the request's changes. */
  readonly undo?: (server: SeededServer) => Promise<unknown>;
}

/** A response in any protocol. A stream's response may still grow. */
export interface Reply {
  readonly outcome: string;
  shows(secret: string): boolean;
  close(): void;
}

/** A request that is ready to send over one transport. */
export interface Attempt extends Expectation {
  readonly name: string;
  readonly send: (token: string | undefined) => Promise<Reply>;
  /** Translates an etcd rejection to this protocol's form. Default: unchanged. */
  readonly rejection?: (outcome: string) => string;
}

export class SeededServer extends AuthFixture {
  readonly engine: Engine;
  readonly server: Server;
  readonly address: string;

  private constructor(context: CleanupScope, { engine, server, address }: Awaited<ReturnType<typeof startServed>>) {
    super(new RpcTransports(context, address));
    this.engine = engine;
    this.server = server;
    this.address = address;
  }

  static async start(context: CleanupScope): Promise<SeededServer> {
    const server = new SeededServer(context, await startServed(context, { auth: { bcryptCost: 4 } }));
    await Promise.all([
      server.addUser("stale"),
      server.addUser("plain"),
      server.addUser("other", [READ_WRITE, "o/", "o0"]),
      server.addUser("reader", [READ, "s/", "s0"]),
      server.addUser("writer", [WRITE, "s/", "s0"]),
      server.addUser("both", [READ_WRITE, "s/", "s0"]),
      server.addUser(SECRETS.account, [READ, `s/${SECRETS.key}`]),
      server.addUser("spare", [READ, "spare"]),
    ]);
    await server.mustCall(call("Auth.UserGrantRole", { user: "stale", role: "root" }));
    await server.enable();
    await Promise.all([server.authenticateAll(), server.seedSecrets()]);
    return server;
  }

  async authenticateAll(): Promise<void> {
    await Promise.all(USERS.slice(2).map((user) => this.authenticate(user)));
    await this.mustCall(call("Auth.UserChangePassword", { name: "stale", password: passwordOf("stale") }));
    this.tokens.set("junk", "junk");
  }

  /** Writes the secrets and grants the leases, even if they already exist. */
  async seedSecrets(): Promise<void> {
    await Promise.all(
      [SECRET_LEASE, CANDIDATE_LEASE, EMPTY_LEASE].map((ID) => this.callAs("root", call("Lease.LeaseGrant", { ID, TTL: 600 }))),
    );
    await Promise.all([KEY, `s/${SECRETS.key}`].map((key) => this.put(key, 1, SECRETS.value)));
    await this.mustCall(call("Election.Campaign", { name: bytes("s/e"), lease: CANDIDATE_LEASE, value: bytes(SECRETS.value) }));
    await this.engine.namespace("s/").queue("q").add(SECRETS.value, { id: "j" });
    // A repeated campaign writes nothing, but observers must get an event.
    await this.put("s/e/2", 2, SECRETS.value);
  }

  /** Returns all state that a request could change. */
  async #state(): Promise<unknown> {
    const [data, first, auth, leases, members] = await Promise.all([
      this.mustCall(call("KV.Range", keys("\0", "\0"))),
      this.callAs("root", call("KV.Range", { ...keys(KEY), revision: 1 })),
      this.mustCall(call("Auth.AuthStatus")),
      this.mustCall(call("Lease.LeaseLeases")),
      this.mustCall(call("Cluster.MemberList", { linearizable: true })),
    ]);
    const jobs = await Promise.all([this.engine, this.engine.namespace("s/")].map((client) => client.queue("q").getCounts()));
    return [
      jobs,
      data.header!.revision,
      data.kvs,
      first.outcome,
      auth.enabled,
      auth.authRevision,
      leases.leases,
      members.members,
    ];
  }

  /** Makes each attempt as each user, and throws with a list of all failures. */
  async tryAll(attempts: readonly Attempt[]): Promise<void> {
    const failures = [...(await this.#tryUnauthorized(attempts)), ...(await this.#tryAuthorized(attempts))];
    assert.ok(failures.length === 0, failures.join("\n"));
  }

  async #tryUnauthorized(attempts: readonly Attempt[]): Promise<readonly string[]> {
    const failures: string[] = [];
    const replies: (readonly [string, Reply])[] = [];
    const before = await this.#state();
    for (const { name, required, send, rejection = (outcome: string): string => outcome } of attempts) {
      const unauthorized = USERS.filter((user) => !AUTHORIZED_USERS[required].includes(user));
      const checks = unauthorized.map(async (user) => {
        const reply = await send(this.tokens.get(user));
        const expected = rejection(user === "nobody" ? NO_USER : user === "junk" || user === "stale" ? BAD_TOKEN : DENIED);
        if (reply.outcome !== expected) failures.push(`${name} as ${user}: got ${reply.outcome}, expected ${expected}`);
        replies.push([`${name} as ${user}`, reply]);
      });
      await Promise.all(checks);
      assert.deepEqual(await this.#state(), before, `${name} has changed something\n${failures.join("\n")}`);
    }
    // A rejected stream may still be open, and must not see new writes either.
    await this.seedSecrets();
    await this.#state();
    for (const [name, reply] of replies) {
      if (containsSecret(reply)) failures.push(`${name} shows a secret`);
      reply.close();
    }
    return failures;
  }

  async #tryAuthorized(attempts: readonly Attempt[]): Promise<readonly string[]> {
    const failures: string[] = [];
    for (const { name, required, send, served = OK, reveals = false, waitsForEvent, undo } of attempts) {
      for (const user of AUTHORIZED_USERS[required]) {
        const sent = send(this.tokens.get(user));
        const reply = await (waitsForEvent ? this.#writeUntil(sent) : sent);
        if (typeof served === "string" ? reply.outcome !== served : !served.test(reply.outcome))
          failures.push(`${name} as ${user}: got ${reply.outcome}, expected ${served}`);
        if (containsSecret(reply) !== reveals) failures.push(`${name} as ${user} shows ${reveals ? "no" : "a"} secret`);
        reply.close();
        await undo?.(this);
      }
    }
    return failures;
  }

  async #writeUntil(sent: Promise<Reply>): Promise<Reply> {
    await until(async () => (await Promise.race([sent, this.put(KEY, 1, SECRETS.value)])) !== undefined);
    return sent;
  }
}

function containsSecret(reply: Reply): boolean {
  return Object.values(SECRETS).some((secret) => reply.shows(secret));
}

/** The `undo` for a request that changes a planted key or lease. */
export const reseed = { undo: (server: SeededServer): Promise<void> => server.seedSecrets() } as const;
