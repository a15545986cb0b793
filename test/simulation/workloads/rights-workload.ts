/**
 * Simulated users, for testing RBAC. An administrator grants a succession of new users permission
 * on one key each, and later revokes it. Clients on all nodes use those permissions before and
 * after the revocation, through engine.as() or connect(). Everything is recorded for
 * checkers/rights-checker.ts.
 */
import type { Client } from "../../../src/client/client.ts";
import type { Engine } from "../../../src/client/engine.ts";
import { internalsOf } from "../../../src/client/opening/engine-internals.ts";
import type { AccountChange } from "../../../src/core/kv/accounts/account-change.ts";
import { createCaller } from "../../../src/core/kv/accounts/caller.ts";
import { EngineError } from "../../../src/errors.ts";
import type { Operation } from "../checkers/history.ts";
import { checkRights, RIGHTS_PREFIX, type Right, type RightUse } from "../checkers/rights-checker.ts";
import { SimClients } from "../../../src/testing/simulated/sim-clients.ts";
import type { ObservedCluster } from "../observed-cluster.ts";
import type { SimNode } from "../../../src/testing/simulated/sim-cluster.ts";
import type { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import type { Workload } from "./workload.ts";

export interface RightsPlan {
  /** Mean interval between grants. */
  readonly changeEveryMs: number;
  /** Mean interval between user calls on one node. */
  readonly thinkMs: number;
  readonly enablesAuth: boolean;
  /** Fraction of users that also have a connect() client. Requires `enablesAuth`. */
  readonly remoteShare: number;
  /** Each watch must end within this time of losing its permission. */
  readonly watchEndsMsMax: number | undefined;
}

/** Every user may write this key, for as long as the user exists. */
const COMMON_KEY = `${RIGHTS_PREFIX}common`;
/** Once this many permissions are active, one of them is revoked. */
const HELD_MAX = 3;
const CHANGE_TIMEOUT_MS = 500;
const KINDS: readonly RightUse["kind"][] = ["put", "put", "branch", "linearizable", "lease", "eventual", "eventual", "watch"];

export class RightsWorkload {
  readonly counts = { rightRevoked: 0, userServed: 0, userDenied: 0 };
  readonly #rights: Right[] = [];
  readonly #clockDrift: number;
  readonly #cluster: ObservedCluster;
  readonly #workload: Workload;
  readonly #plan: RightsPlan;
  readonly #random: SimRandom;
  readonly #clients: SimClients;
  readonly #remote = new Map<Right, Client>();
  #names = 0;

  constructor(options: {
    readonly cluster: ObservedCluster;
    readonly workload: Workload;
    readonly plan: RightsPlan;
    readonly clockDrift: number;
  }) {
    this.#clockDrift = options.clockDrift;
    this.#cluster = options.cluster;
    this.#workload = options.workload;
    this.#plan = options.plan;
    this.#random = options.cluster.random.split("rights");
    this.#clients = new SimClients(options.cluster, { announces: false });
  }

  /** Starts the administrator, which runs until the workload stops. */
  begin(): void {
    this.#watchOver(this.#administer());
  }

  /** Throws CheckFailure if there has been a violation so far. */
  check(): void {
    const promises = { clockDrift: this.#clockDrift, watchEndsMsMax: this.#plan.watchEndsMsMax };
    checkRights(this.#rights, this.#cluster.observer.model, promises);
  }

  /** Starts user calls in a node's process. They continue as long as it lives. */
  attach(node: SimNode, engine: Engine): void {
    const process = node.process!;
    const opening = `${node.name}#${node.boot}`;
    const random = this.#random;
    process.onKill(() => {
      for (const { uses } of this.#rights)
        for (const use of uses) if (use.node === opening) use.end = Math.min(use.end, this.#workload.now());
    });
    // Calls do not wait for one another, so a member without a quorum gets as many as the others.
    const goOn = (): void => {
      if (this.#workload.isStopped) return;
      process.applicationClock.setTimer(random.fraction() * 2 * this.#plan.thinkMs, goOn);
      if (this.#rights.length === 0) return;
      const right = random.pick(random.chance(0.6) ? this.#rights.slice(-2 * HELD_MAX) : this.#rights);
      const remote = random.chance(0.5) ? this.#remote.get(right) : undefined;
      const isClockLost = node.machine.sleeps > 0 && node.machine.wallOffsetMs !== 0;
      this.#watchOver(this.#use(right, remote ?? engine.as(right.user), { node: remote ? undefined : opening, isClockLost }));
    };
    goOn();
  }

  #watchOver(work: Promise<unknown>): void {
    work.catch((error: unknown) => this.#noteError(error));
  }

  /** Faults are expected to fail calls, but a correct engine never returns certain errors. */
  #noteError(error: unknown): void {
    if (!EngineError.is(error) || error.code === "INVALID_ARGUMENT" || error.code === "INTERNAL")
      this.#workload.unexpected.push(error as Error);
  }

  async #use(right: Right, client: Client, where: Pick<RightUse, "node" | "isClockLost">): Promise<void> {
    const random = this.#random;
    const kind = random.pick(KINDS);
    const key = random.chance(0.1) ? random.pick(this.#rights).key : right.key;
    const value = kind === "put" || kind === "branch" ? `${right.user}-${++this.#names}` : undefined;
    const call = this.#workload.now();
    const open = { isServed: false, isDenied: false, seenRevision: 0, end: Infinity };
    const use: RightUse = { kind, ...where, call, isForeign: key !== right.key, value, ...open };
    right.uses.push(use);
    try {
      if (kind === "watch") await this.#follow(use, client, key);
      else use.seenRevision = await this.#call(use, client, key);
      use.isServed = true;
      this.counts.userServed++;
    } catch (error) {
      use.isDenied = EngineError.is(error, "PERMISSION_DENIED") || EngineError.is(error, "UNAUTHENTICATED");
      if (use.isDenied) this.counts.userDenied++;
      this.#noteError(error);
    }
    use.end = Math.min(use.end, this.#workload.now());
  }

  /** Resolves with the newest revision whose data appears in the response. */
  async #call({ kind, value = "", node = "remote" }: RightUse, client: Client, key: string): Promise<number> {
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

  async #follow(use: RightUse, client: Client, key: string): Promise<void> {
    const watch = client.watch({ prefix: key }, { initial: this.#random.chance(0.3), onGap: "reset", progressMs: 0 });
    await watch.ready();
    use.isServed = true;
    for await (const batch of watch) if (batch.kind !== "progress") use.seenRevision = batch.revision;
  }

  /* oxlint-disable no-await-in-loop -- the administrator makes one change after the other */
  async #administer(): Promise<void> {
    const { changeEveryMs, enablesAuth } = this.#plan;
    await this.#insist({ kind: "addRole", role: "common", grants: [["readwrite", COMMON_KEY, ""]] });
    if (enablesAuth) {
      await this.#insist({ kind: "addUser", user: "root", hash: undefined, roles: ["root"] });
      await this.#insist({ kind: "enable", secret: "5".repeat(32) });
    }
    while (!this.#workload.isStopped) {
      // End a failing run early.
      this.check();
      await this.#grant();
      await this.#sleep(this.#random.fraction() * 2 * changeEveryMs);
      const held = this.#rights.filter(({ revokeCalledAt }) => revokeCalledAt === Infinity);
      if (held.length >= HELD_MAX && !this.#workload.isStopped) await this.#revoke(this.#random.pick(held));
    }
  }

  /**
   * Retries a change until it is known to be applied, and resolves with a revision reached by then.
   * That is the exact revision, unless an earlier attempt was applied without a response. `beside`
   * runs in the same event-loop tick as each attempt. Resolves with Infinity if the workload stops
   * first.
   */
  async #insist(change: AccountChange, beside?: (node: SimNode, engine: Engine) => void): Promise<number> {
    while (!this.#workload.isStopped) {
      const revision = await this.#anywhere((node, engine) => {
        const { context } = internalsOf(engine)!;
        const call = { signal: undefined, timeoutMs: CHANGE_TIMEOUT_MS };
        const changed = context.command(
          call,
          (batch) => batch.changeAccounts(change),
          (result) => result.revision,
        );
        beside?.(node, engine);
        return changed.catch((error: unknown) => {
          const isDone = EngineError.is(error) && ["ALREADY_EXISTS", "NOT_FOUND", "REFUSED"].includes(error.code);
          if (isDone) return this.#cluster.observer.model.revision;
          throw error;
        });
      });
      if (revision !== undefined) return revision;
      await this.#sleep(20);
    }
    return Infinity;
  }
  /* oxlint-enable no-await-in-loop */

  /** A failed grant is abandoned, because a retry might be overtaken by the first attempt. */
  async #grant(): Promise<void> {
    const user = `u${++this.#names}`;
    const key = `${RIGHTS_PREFIX}${user}/`;
    const options = { timeoutMs: CHANGE_TIMEOUT_MS };
    const isGranted = await this.#anywhere(async (_, { auth }) => {
      await Promise.all([
        auth.addRole({ name: user, permissions: [{ access: "readwrite", target: { prefix: key } }] }, options),
        auth.addUser({ name: user, roles: ["common"] }, options),
      ]);
      await auth.grantRole(user, user, options);
      return true;
    });
    if (isGranted !== true) return;
    const right: Right = { user, key, revokeCalledAt: Infinity, revokedAt: Infinity, lastRevision: Infinity, uses: [] };
    this.#rights.push(right);
    if (!this.#random.chance(this.#plan.remoteShare)) return;
    this.#watchOver(this.#clients.connect({}, createCaller({ user })).then((client) => this.#remote.set(right, client)));
  }

  async #revoke(right: Right): Promise<void> {
    const { user, key } = right;
    const end = `${key.slice(0, -1)}0`;
    const change = this.#random.pick<AccountChange>([
      { kind: "deleteUser", user },
      { kind: "deleteRole", role: user },
      { kind: "revokeRole", user, role: user },
      { kind: "revokePermission", role: user, key, end },
    ]);
    right.revokeCalledAt = this.#workload.now();
    // The application writes the key immediately after the revocation. The user must not see that
    // write.
    right.lastRevision = await this.#insist(change, ({ name, boot }, engine) => {
      const value = `secret-${++this.#names}`;
      this.#watchOver(this.#write(`${name}#${boot}`, key, value, () => engine.put(key, value, { timeoutMs: CHANGE_TIMEOUT_MS })));
    });
    if (right.lastRevision === Infinity) return;
    right.revokedAt = this.#workload.now();
    this.counts.rightRevoked++;
  }

  /** Makes a call on any running node. Resolves with undefined if it fails or its process exits. */
  #anywhere<T>(call: (node: SimNode, engine: Engine) => Promise<T>): Promise<T | undefined> {
    const nodes = this.#cluster.nodes.filter(({ process, engine }) => process?.isRunning === true && engine !== undefined);
    if (nodes.length === 0) return Promise.resolve(undefined);
    const node = this.#random.pick(nodes);
    const engine = node.engine!;
    return new Promise((resolve) => {
      this.#cluster.scheduler.after(2 * CHANGE_TIMEOUT_MS, () => resolve(undefined));
      node.process!.deliver(() =>
        this.#watchOver(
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
