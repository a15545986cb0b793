/**
 * The two connections that a thread has to one database, which discovery, the backup and the outboxes share. Statements wait in
 * lanes, and each lane has one in flight. The backup and the outboxes take turns on one connection, so that discovery waits for
 * neither, as long as both connections work. Writes wait for the backup's tail, so its lane takes whichever connection is free
 * first.
 *
 * Small database plans allow few connections, and a deployment doubles the replicas. The last connection that works is closed
 * only after a new one has worked, so that a rotated password does not cut off a running replica.
 */
import { isDeepStrictEqual } from "node:util";
import { overLimitError } from "../errors.ts";
import { nextBackoff } from "../host/time/backoff.ts";
import type { Timer } from "../host/time/clock.ts";
import { randomUuid } from "../host/node-builtins.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { codeOf, isStatementError, SQL_STATES } from "./database-errors.ts";
import { POSTGRES_CONNECT_TIMEOUT_MS, type Connector, type DriverConnection, type SqlRow, type SqlValue } from "./drivers.ts";
import { POSTGRES_RECONNECT_MS_MIN } from "./limits.ts";

/** Small plans allow about 20 connections in all, and a deployment runs four replicas. */
const POSTGRES_CONNECTIONS_MAX = 2;
/** Connections are replaced at this age, so that they leave a deposed primary that still accepts them. */
const POSTGRES_CONNECTION_MS = 60_000;
/** A connection's replacement waits this long, because the server counts the old one until its backend has exited. */
const POSTGRES_DISCONNECT_MS = 500;
/** Default timeout of a statement, from when it is sent. postgres.js takes two round trips, which may each take 3 seconds. */
export const POSTGRES_STATEMENT_TIMEOUT_MS = 8_000;
/** While an attempt to connect hangs, brief ones run beside it, because the address may lead to a new primary by now. */
const POSTGRES_CONNECT_HEDGE_MS = 4_000;
/** The backup waits this long for an outbox's statement, such as a scan of many rows, and then shares discovery's connection. */
const POSTGRES_OUTBOX_TURN_MS = 4_000;
/** Maximum number of statements that wait for a connection. */
const POSTGRES_WAITING_MAX = 1_000;

const HANDSHAKE = "SELECT current_user::text";
/**
 * A backend that waits for a lock does not notice that its client has gone, so each timeout would use up another of the server's
 * connections. It is found by its tag, because behind a pooler its process ID may serve another client by now.
 */
const CANCEL = `SELECT pg_catalog.pg_cancel_backend(pid) FROM pg_catalog.pg_stat_activity WHERE wait_event_type = 'Lock'
  AND usename = session_user AND datname = pg_catalog.current_database() AND pg_catalog.starts_with(query, $1::text)`;

export type StatementLane = "discovery" | "tail" | "background" | "outbox";

export interface PoolUser extends Connector {
  /** An outbox's settings are the application's, and are not used while discovery or the backup has any. */
  readonly isOutbox: boolean;
}

export interface Statement {
  readonly text: string;
  readonly values: readonly SqlValue[];
  readonly lane: StatementLane;
  readonly timeoutMs: number;
  resolve(rows: readonly SqlRow[]): void;
  /** Gets the driver's error. */
  reject(error: unknown, { wasSent }: { readonly wasSent: boolean }): void;
}

interface Slot {
  readonly connection: DriverConnection;
  /** Whose settings it has. */
  readonly user: PoolUser;
  /** A unique comment that precedes each statement. It fits into the 100 bytes of those that a server shows at least. */
  readonly tag: string;
  readonly startedAt: number;
  isOpen: boolean;
  /** When it is due to be replaced, and when the server last responded. */
  expiresAt: number;
  respondedAt: number;
  /** What is in flight. The pool's own statements have no lane. */
  busy: { readonly statement: Statement | undefined; readonly timer: Timer } | undefined;
}

const pools = new Set<ConnectionPool>();

export class ConnectionPool {
  /** Why the last attempt to connect has failed, if it has. */
  connectError: unknown;
  /** The first is tried next. */
  readonly #users: PoolUser[];
  readonly #clock = createNodeClock();
  readonly #slots = new Set<Slot>();
  #waiting: Statement[] = [];
  /** An outbox's statement for which the backup no longer waits. */
  #overdue: Statement | undefined;
  #retry = { at: 0, delayMs: 0 };
  #hedge: Timer | undefined;

  private constructor(user: PoolUser) {
    this.#users = [user];
  }

  /** Returns the process's pool for the user's database and role. The caller must release it. Never rejects. */
  static async acquire(user: PoolUser): Promise<ConnectionPool> {
    for (const pool of pools) {
      if (!pool.#users.every((other) => canShare(user, other))) continue;
      const mayDiffer = [user, ...pool.#users].some(({ mayChangeRole }) => mayChangeRole);
      if ((mayDiffer && !(await pool.#hasRoleOf(user))) || !pools.has(pool)) continue;
      if (user.isOutbox && pool.#owner !== undefined) pool.#users.push(user);
      else pool.#users.unshift(user);
      return pool;
    }
    const pool = new ConnectionPool(user);
    pools.add(pool);
    return pool;
  }

  /** Closes the connections after their last user. */
  release(user: PoolUser): void {
    this.#users.splice(this.#users.indexOf(user), 1);
    if (this.#users.length > 0) return this.#dispatch();
    pools.delete(this);
    this.#hedge?.cancel();
    for (const slot of this.#slots) {
      slot.busy?.statement?.reject(new Error("the connection was closed"), { wasSent: true });
      this.#drop(slot);
    }
    this.#rejectWaiting(new Error("the connection was closed"));
  }

  enqueue(statement: Statement): void {
    if (this.#waiting.length >= POSTGRES_WAITING_MAX) {
      const message = `${POSTGRES_WAITING_MAX} statements are waiting for the database; try again later`;
      return statement.reject(overLimitError(message, "postgresStatements", POSTGRES_WAITING_MAX, 0), { wasSent: false });
    }
    this.#waiting.push(statement);
    this.#dispatch();
  }

  /** One that is in flight runs to its end, because its connection may be the last that works. The seal need not wait for it. */
  withdraw(statement: Statement): void {
    if (this.#waiting.includes(statement)) this.#waiting = this.#waiting.filter((each) => each !== statement);
    else if (statement.lane === "outbox") this.#overdue = statement;
  }

  /** Takes a third connection for one statement. */
  async #hasRoleOf(user: PoolUser): Promise<boolean> {
    const readRole = (pool: ConnectionPool): Promise<unknown> =>
      new Promise((resolve) =>
        pool.enqueue({ ...createStatement(HANDSHAKE, []), resolve: (rows) => resolve(rows[0]![0]), reject: () => resolve(pool) }),
      );
    const other = new ConnectionPool(user);
    const [role, otherRole] = await Promise.all([readRole(this), readRole(other).finally(() => other.release(user))]);
    return role === otherRole;
  }

  /** Discovery or the backup, if either uses the pool. */
  get #owner(): PoolUser | undefined {
    return this.#users.find(({ isOutbox }) => !isOutbox);
  }

  get #hasOpenConnection(): boolean {
    return [...this.#slots].some(({ isOpen }) => isOpen);
  }

  /** The newest comes first. */
  get #idle(): Slot[] {
    return [...this.#slots].filter(({ busy }) => busy === undefined).toReversed();
  }

  /** Returns the oldest statement whose lane is free. */
  #findNext(): Statement | undefined {
    const inFlight = [...this.#slots].flatMap(({ busy }) => busy?.statement ?? []);
    const takesTurns = (statement: Statement): boolean =>
      (statement.lane === "background" || statement.lane === "outbox") && statement !== this.#overdue;
    return this.#waiting.find((next) => !inFlight.some((sent) => sent.lane === next.lane || [sent, next].every(takesTurns)));
  }

  #dispatch(): void {
    if (this.#users.length === 0) return;
    // An outbox may have been the first user.
    if (this.#owner !== undefined) for (const slot of this.#idle) if (slot.user.isOutbox) this.#drop(slot);
    this.#replaceExpired();
    for (const slot of this.#idle) {
      const statement = this.#findNext();
      if (statement === undefined) return;
      // A NAT gateway drops an idle connection without notice.
      if (this.#clock.now() > slot.respondedAt + POSTGRES_CONNECTION_MS) this.#ping(slot);
      else this.#send(slot, statement);
    }
    if (this.#findNext() !== undefined) this.#connect();
  }

  /** The last connection that works is kept until a new one does, because the password may have been rotated since. */
  #replaceExpired(): void {
    const now = this.#clock.now();
    const open = [...this.#slots].filter(({ isOpen }) => isOpen);
    const expired = this.#idle.filter(({ expiresAt }) => now >= expiresAt);
    if (expired.length === 0) return;
    if (open.some(({ expiresAt }) => now < expiresAt)) return expired.forEach((slot) => this.#retire(slot));
    if (now < this.#retry.at) return;
    if (open.length === POSTGRES_CONNECTIONS_MAX) this.#retire(expired.toSorted((a, b) => a.respondedAt - b.respondedAt)[0]!);
    this.#connect();
  }

  /** Drops a working connection while another one is open. */
  #retire(slot: Slot): void {
    this.#drop(slot);
    this.#retry.at = Math.max(this.#retry.at, this.#clock.now() + POSTGRES_DISCONNECT_MS);
    this.#clock.setTimer(POSTGRES_DISCONNECT_MS, () => this.#dispatch()).unref?.();
  }

  #connect(): void {
    const now = this.#clock.now();
    const [other] = this.#slots;
    if (this.#slots.size >= POSTGRES_CONNECTIONS_MAX || (other?.isOpen === true && now < this.#retry.at)) return;
    const isHedge = other?.isOpen === false;
    if (isHedge && now < other.startedAt + POSTGRES_CONNECT_HEDGE_MS) return;
    const next = this.#users[0]!;
    const user = next.isOutbox ? (this.#owner ?? next) : next;
    const connection = user.connect(() => this.#onClosed(slot), user === next ? undefined : next.supplyPassword);
    const tag = `/* d-engine ${randomUuid()} */ `;
    const slot: Slot = { connection, user, tag, startedAt: now, isOpen: false, expiresAt: 0, respondedAt: now, busy: undefined };
    this.#slots.add(slot);
    this.#hedge?.cancel();
    this.#hedge = this.#clock.setTimer(POSTGRES_CONNECT_HEDGE_MS, () => this.#dispatch());
    this.#hedge.unref?.();
    this.#run(slot, undefined, isHedge ? POSTGRES_CONNECT_HEDGE_MS : POSTGRES_CONNECT_TIMEOUT_MS, (error) => {
      if (error === undefined) return this.#onConnected(slot);
      this.#drop(slot);
      if (!(isHedge && error instanceof Timeout)) this.#onConnectFailed(error);
      // The first attempt may still succeed.
      else if (!this.#hasOpenConnection) this.connectError = error;
    });
  }

  #onConnected(slot: Slot): void {
    slot.isOpen = true;
    slot.expiresAt = this.#clock.now() + POSTGRES_CONNECTION_MS;
    this.connectError = undefined;
    this.#retry = { at: 0, delayMs: 0 };
  }

  #onConnectFailed(error: unknown): void {
    const delayMs = nextBackoff(this.#retry.delayMs, POSTGRES_RECONNECT_MS_MIN, POSTGRES_CONNECTION_MS);
    this.#retry = { at: this.#clock.now() + delayMs, delayMs };
    this.connectError = error;
    // Another user's pool may have a function that supplies the new password.
    this.#users.push(this.#users.shift()!);
    if (!this.#hasOpenConnection) this.#rejectWaiting(error);
  }

  /** A statement in flight reports the loss itself. */
  #onClosed(slot: Slot): void {
    if (slot.busy === undefined) this.#drop(slot);
  }

  #ping(slot: Slot): void {
    this.#run(slot, undefined, POSTGRES_STATEMENT_TIMEOUT_MS, (error) => error !== undefined && this.#drop(slot));
  }

  #send(slot: Slot, statement: Statement): void {
    this.withdraw(statement);
    const endTurn = (): void => {
      if (slot.busy?.statement === statement) this.#overdue = statement;
      this.#dispatch();
    };
    const turn = statement.lane === "outbox" ? this.#clock.setTimer(POSTGRES_OUTBOX_TURN_MS, endTurn) : undefined;
    turn?.unref?.();
    this.#run(slot, statement, statement.timeoutMs, (error, rows) => {
      turn?.cancel();
      if (error === undefined) return statement.resolve(rows!);
      statement.reject(error, { wasSent: true });
      // The address may lead to the primary by now.
      if (codeOf(error) === SQL_STATES.readOnly) for (const each of this.#slots) each.expiresAt = 0;
      if (isStatementError(error)) return;
      this.#drop(slot);
      // A server that has vanished leaves its connections open, and TCP takes many minutes to notice.
      for (const other of this.#idle) this.#ping(other);
      if (error instanceof Timeout && statement.text !== CANCEL) this.#waiting.unshift(createStatement(CANCEL, [slot.tag]));
    });
  }

  /** Runs a statement, or else the handshake. Unless the slot is dropped first, it then calls `onDone`, and dispatches. */
  #run(
    slot: Slot,
    statement: Statement | undefined,
    timeoutMs: number,
    onDone: (error: unknown, rows?: readonly SqlRow[]) => void,
  ): void {
    const finish = (error: unknown, rows?: readonly SqlRow[]): void => {
      if (slot.busy !== busy) return;
      busy.timer.cancel();
      slot.busy = undefined;
      slot.respondedAt = this.#clock.now();
      onDone(error, rows);
      this.#dispatch();
    };
    // If the event loop was blocked, the response may be waiting to be read.
    const expire = (): void => this.#clock.defer(() => finish(new Timeout(`no response within ${timeoutMs} ms`)));
    const busy = { statement, timer: this.#clock.setTimer(timeoutMs, expire) };
    busy.timer.unref?.();
    slot.busy = busy;
    slot.connection.run(slot.tag + (statement?.text ?? HANDSHAKE), statement?.values ?? []).then(
      (rows) => finish(undefined, rows),
      (error: unknown) => finish(error ?? new Error("the driver gave no reason")),
    );
  }

  #drop(slot: Slot): void {
    if (!this.#slots.delete(slot)) return;
    slot.busy?.timer.cancel();
    slot.busy = undefined;
    slot.connection.end();
  }

  #rejectWaiting(error: unknown): void {
    for (const statement of this.#waiting.splice(0)) statement.reject(error, { wasSent: false });
  }
}

class Timeout extends Error {}

/** A connection may have either user's settings, so no user may get weaker TLS than it has asked for. */
function canShare(a: PoolUser, b: PoolUser): boolean {
  const isSameLogin = a.target === b.target && (a.password ?? b.password) === (b.password ?? a.password);
  const acceptsTlsOf = (user: PoolUser, owner: PoolUser): boolean => user.isOutbox && !user.tls && !owner.isOutbox;
  return isSameLogin && (acceptsTlsOf(a, b) || acceptsTlsOf(b, a) || isDeepStrictEqual(a.tls, b.tls));
}

/** Returns a statement whose outcome is ignored. */
function createStatement(text: string, values: readonly SqlValue[]): Statement {
  return { text, values, lane: "background", timeoutMs: POSTGRES_STATEMENT_TIMEOUT_MS, resolve: () => {}, reject: () => {} };
}
