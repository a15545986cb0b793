/**
 * Simulated users, for testing RBAC. An administrator grants a succession of new users permission
 * on one key each, and later revokes it. Clients on all nodes use those permissions before and
 * after the revocation, through engine.as() or connect(). Everything is recorded for
 * checkers/permission-checker.ts.
 */
import type { Client } from "../../../src/client/client.ts";
import type { Engine } from "../../../src/engine/engine.ts";
import { internalsOf } from "../../../src/engine/engine-internals.ts";
import type { AuthChange } from "../../../src/core/kv/auth/auth-change.ts";
import { createCaller } from "../../../src/core/kv/auth/caller.ts";
import { EngineError } from "../../../src/errors.ts";
import type { Operation } from "../checkers/history.ts";
import {
  checkPermissionHistory,
  PERMISSION_KEY_PREFIX,
  type PermissionGrant,
  type PermissionUse,
} from "../checkers/permission-checker.ts";
import { SimClients } from "../../../src/testing/simulated/sim-clients.ts";
import type { ObservedCluster } from "../observed-cluster.ts";
import type { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import type { Workload } from "./workload.ts";
import type { FaultyNode } from "../../../src/testing/test/faulty-cluster.ts";

export interface PermissionPlan {
  /** Mean interval between grants. */
  readonly changeEveryMs: number;
  /** Mean interval between user calls on one node. */
  readonly thinkMs: number;
  readonly enablesAuth: boolean;
  /** Fraction of users that also have a connect() client. Requires `enablesAuth`. */
  readonly remoteShare: number;
  /** Each watch must end within this time of losing its permission. */
  readonly maxWatchEndsMs: number | undefined;
}

/** Every user may write this key, for as long as the user exists. */
const COMMON_KEY = `${PERMISSION_KEY_PREFIX}common`;
/** Once this many permissions are active, one of them is revoked. */
const ACTIVE_GRANTS_MAX = 3;
const CHANGE_TIMEOUT_MS = 500;
const KINDS: readonly PermissionUse["kind"][] = [
  "put",
  "put",
  "branch",
  "linearizable",
  "lease",
  "eventual",
  "eventual",
  "watch",
];

export class PermissionWorkload {
  readonly counts = { permissionRevoked: 0, userServed: 0, userDenied: 0 };
  readonly #grants: PermissionGrant[] = [];
  readonly #clockDrift: number;
  readonly #cluster: ObservedCluster;
  readonly #workload: Workload;
  readonly #plan: PermissionPlan;
  readonly #random: SimRandom;
  readonly #clients: SimClients;
  readonly #remote = new Map<PermissionGrant, Client>();
  #nextId = 0;

  constructor(options: {
    readonly cluster: ObservedCluster;
    readonly workload: Workload;
    readonly plan: PermissionPlan;
    readonly clockDrift: number;
  }) {
    this.#clockDrift = options.clockDrift;
    this.#cluster = options.cluster;
    this.#workload = options.workload;
    this.#plan = options.plan;
    this.#random = options.cluster.random.split("rights");
    this.#clients = new SimClients(options.cluster, { advertises: false });
  }

  /** Starts the administrator, which runs until the workload stops. */
  start(): void {
    this.#spawn(this.#administer());
  }

  /** Throws CheckFailure if there has been a violation so far. */
  check(): void {
    const guarantees = { clockDrift: this.#clockDrift, maxWatchEndsMs: this.#plan.maxWatchEndsMs };
    checkPermissionHistory(this.#grants, this.#cluster.observer.model, guarantees);
  }

  /** Starts user calls in a node's process. They continue as long as it lives. */
  attach(node: FaultyNode, engine: Engine): void {
    const process = node.process!;
    const nodeBoot = `${node.name}#${node.boot}`;
    const random = this.#random;
    process.onKill(() => {
      for (const { uses } of this.#grants)
        for (const use of uses) if (use.node === nodeBoot) use.end = Math.min(use.end, this.#workload.now());
    });
    // Calls do not wait for one another, so a member without a quorum gets as many as the others.
    const scheduleNext = (): void => {
      if (this.#workload.isStopped) return;
      process.applicationClock.setTimer(random.fraction() * 2 * this.#plan.thinkMs, scheduleNext);
      if (this.#grants.length === 0) return;
      const grant = random.pick(random.chance(0.6) ? this.#grants.slice(-2 * ACTIVE_GRANTS_MAX) : this.#grants);
      const remote = random.chance(0.5) ? this.#remote.get(grant) : undefined;
      const isClockLost = node.machine.suspendCount > 0 && node.machine.wallOffsetMs !== 0;
      this.#spawn(this.#use(grant, remote ?? engine.as(grant.user), { node: remote ? undefined : nodeBoot, isClockLost }));
    };
    scheduleNext();
  }

  #spawn(work: Promise<unknown>): void {
    work.catch((error: unknown) => this.#recordError(error));
  }

  /** Faults are expected to fail calls, but a correct engine never returns certain errors. */
  #recordError(error: unknown): void {
    if (!EngineError.is(error) || error.code === "INVALID_ARGUMENT" || error.code === "INTERNAL")
      this.#workload.unexpected.push(error as Error);
  }

  async #use(grant: PermissionGrant, client: Client, origin: Pick<PermissionUse, "node" | "isClockLost">): Promise<void> {
    const random = this.#random;
    const kind = random.pick(KINDS);
    const key = random.chance(0.1) ? random.pick(this.#grants).key : grant.key;
    const value = kind === "put" || kind === "branch" ? `${grant.user}-${++this.#nextId}` : undefined;
    const call = this.#workload.now();
    const initial = { isServed: false, isDenied: false, seenRevision: 0, end: Infinity };
    const use: PermissionUse = { kind, ...origin, call, isForeign: key !== grant.key, value, ...initial };
    grant.uses.push(use);
    try {
      if (kind === "watch") await this.#watch(use, client, key);
      else use.seenRevision = await this.#call(use, client, key);
      use.isServed = true;
      this.counts.userServed++;
    } catch (error) {
      use.isDenied = EngineError.is(error, "PERMISSION_DENIED") || EngineError.is(error, "UNAUTHENTICATED");
      if (use.isDenied) this.counts.userDenied++;
      this.#recordError(error);
    }
    use.end = Math.min(use.end, this.#workload.now());
  }

  /** Resolves with the newest revision whose data appears in the response. */
  async #call({ kind, value = "", node = "remote" }: PermissionUse, client: Client, key: string): Promise<number> {
    const { timeoutMs } = this.#workload.options;
    if (kind === "put" || kind === "watch") return this.#write(node, key, value, () => client.put(key, value, { timeoutMs }));
    if (kind === "branch") {
      const untaken = this.#random.pick([{ get: key }, { delete: key }, { txn: { failure: [{ get: key }] } }]);
      const txn = { success: [{ put: COMMON_KEY, value }], failure: [untaken] };
      return this.#write(node, COMMON_KEY, value, () => client.txn(txn, { timeoutMs }));
    }
    const options = { consistency: kind, timeoutMs };
    const read = this.#random.pick([
      async () => client.get(key, options),
      async () => (await client.getMany([COMMON_KEY, key], options))[1],
      async () => (await client.range({ prefix: key }, options)).kvs[0],
    ]);
    return (await read())?.modRevision ?? 0;
  }

  /** Performs a write and also records it for the linearizability check. Rejects if the write does. */
  async #write(node: string, key: string, value: string, write: () => Promise<{ readonly revision: number }>): Promise<number> {
    const operation: Operation = {
      client: "user",
      node,
      call: this.#workload.now(),
      body: { kind: "put", key, value, ttlMs: undefined },
      consistency: "linearizable",
      outcome: "unknown",
      end: Infinity,
      revision: undefined,
    };
    const written = write();
    await this.#workload.record(operation, async () => (await written).revision);
    await written;
    return 0;
  }

  async #watch(use: PermissionUse, client: Client, key: string): Promise<void> {
    const watch = client.watch({ prefix: key }, { initial: this.#random.chance(0.3), ifCompacted: "reset", progressMs: 0 });
    await watch.ready();
    use.isServed = true;
    for await (const batch of watch) if (batch.kind !== "progress") use.seenRevision = batch.revision;
  }

  async #administer(): Promise<void> {
    const { changeEveryMs, enablesAuth } = this.#plan;
    await this.#retryUntilApplied({ kind: "addRole", role: "common", grants: [["readwrite", COMMON_KEY, ""]] });
    if (enablesAuth) {
      await this.#retryUntilApplied({ kind: "addUser", user: "root", hash: undefined, roles: ["root"] });
      await this.#retryUntilApplied({ kind: "enable", secret: "5".repeat(32) });
    }
    while (!this.#workload.isStopped) {
      // End a failing run early.
      this.check();
      await this.#grant();
      await this.#sleep(this.#random.fraction() * 2 * changeEveryMs);
      const active = this.#grants.filter(({ revokeCalledAt }) => revokeCalledAt === Infinity);
      if (active.length >= ACTIVE_GRANTS_MAX && !this.#workload.isStopped) await this.#revoke(this.#random.pick(active));
    }
  }

  /**
   * Retries a change until it is known to be applied, and resolves with a revision reached by then.
   * That is the exact revision, unless an earlier attempt was applied without a response. `onAttempt`
   * runs in the same event-loop tick as each attempt. Resolves with Infinity if the workload stops
   * first.
   */
  async #retryUntilApplied(change: AuthChange, onAttempt?: (node: FaultyNode, engine: Engine) => void): Promise<number> {
    while (!this.#workload.isStopped) {
      const revision = await this.#callOnAnyNode((node, engine) => {
        const { context } = internalsOf(engine)!;
        const call = { signal: undefined, timeoutMs: CHANGE_TIMEOUT_MS };
        const changed = context.command(
          call,
          (batch) => batch.changeAuth(change),
          (result) => result.revision,
        );
        onAttempt?.(node, engine);
        return changed.catch((error: unknown) => {
          const isDone = EngineError.is(error) && ["ALREADY_EXISTS", "NOT_FOUND", "REJECTED"].includes(error.code);
          if (isDone) return this.#cluster.observer.model.revision;
          throw error;
        });
      });
      if (revision !== undefined) return revision;
      await this.#sleep(20);
    }
    return Infinity;
  }

  /** A failed grant is abandoned, because a retry might be overtaken by the first attempt. */
  async #grant(): Promise<void> {
    const user = `u${++this.#nextId}`;
    const key = `${PERMISSION_KEY_PREFIX}${user}/`;
    const options = { timeoutMs: CHANGE_TIMEOUT_MS };
    const isGranted = await this.#callOnAnyNode(async (_, { auth }) => {
      await Promise.all([
        auth.addRole({ name: user, permissions: [{ access: "readwrite", target: { prefix: key } }] }, options),
        auth.addUser({ name: user, roles: ["common"] }, options),
      ]);
      await auth.grantRole(user, user, options);
      return true;
    });
    if (isGranted !== true) return;
    const grant: PermissionGrant = { user, key, revokeCalledAt: Infinity, revokedAt: Infinity, lastRevision: Infinity, uses: [] };
    this.#grants.push(grant);
    if (!this.#random.chance(this.#plan.remoteShare)) return;
    this.#spawn(this.#clients.connect({}, createCaller({ user })).then((client) => this.#remote.set(grant, client)));
  }

  async #revoke(grant: PermissionGrant): Promise<void> {
    const { user, key } = grant;
    const end = `${key.slice(0, -1)}0`;
    const change = this.#random.pick<AuthChange>([
      { kind: "deleteUser", user },
      { kind: "deleteRole", role: user },
      { kind: "revokeRole", user, role: user },
      { kind: "revokePermission", role: user, key, end },
    ]);
    grant.revokeCalledAt = this.#workload.now();
    // The application writes the key immediately after the revocation. The user must not see that
    // write.
    grant.lastRevision = await this.#retryUntilApplied(change, ({ name, boot }, engine) => {
      const value = `secret-${++this.#nextId}`;
      this.#spawn(this.#write(`${name}#${boot}`, key, value, () => engine.put(key, value, { timeoutMs: CHANGE_TIMEOUT_MS })));
    });
    if (grant.lastRevision === Infinity) return;
    grant.revokedAt = this.#workload.now();
    this.counts.permissionRevoked++;
  }

  /** Makes a call on any running node. Resolves with undefined if it fails or its process exits. */
  #callOnAnyNode<T>(call: (node: FaultyNode, engine: Engine) => Promise<T>): Promise<T | undefined> {
    const nodes = this.#cluster.nodes.filter(({ process, engine }) => process?.isRunning === true && engine !== undefined);
    if (nodes.length === 0) return Promise.resolve(undefined);
    const node = this.#random.pick(nodes);
    const engine = node.engine!;
    return new Promise((resolve) => {
      this.#cluster.scheduler.after(2 * CHANGE_TIMEOUT_MS, () => resolve(undefined));
      node.process!.deliver(() =>
        this.#spawn(
          call(node, engine)
            .then(resolve)
            .finally(() => resolve(undefined)),
        ),
      );
    });
  }

  #sleep(ms: number): Promise<void> {
    return new Promise((resolve) => void this.#cluster.scheduler.after(ms, resolve));
  }
}
