/**
 * Compares real authorization decisions with those of the reference model in auth-model.ts.
 * Users and roles change at random through commands applied to a real state machine, and after each
 * change callers of every kind issue random requests. Requests that use leases are applied too,
 * because only the state machine knows a lease's keys.
 */
import { inspect } from "node:util";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import type { AuthChange } from "../../../core/kv/auth/auth-change.ts";
import { BAD_TOKEN, createCaller, type Caller } from "../../../core/kv/auth/caller.ts";
import type { Grant } from "../../../core/kv/auth/grants.ts";
import { authorize } from "../../../core/kv/auth/authorizer.ts";
import type { CommandBatch } from "../../../core/kv/commands/command.ts";
import { packTxn } from "../../../core/kv/commands/txn-codec.ts";
import { KvMachine } from "../../../core/kv/machine/machine.ts";
import { createTable } from "../../../core/kv/table/packed-table.ts";
import { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { applyCommands } from "./batches.ts";
import { RequestGenerator, ROLE_NAMES, USER_NAMES } from "./request-generator.ts";
import { NAMED_KEYS, AuthModel, UNIVERSE, type ModelCaller, type Verdict, type ModelAccess } from "./auth-model.ts";

const HASH = `$2b$04$${"a".repeat(53)}`;
const LEASES = ["0000000000000001", "0000000000000002"];
const CALLERS = 16;
const REQUESTS_PER_CHANGE = 8;
const EMPTY = new Uint8Array(0);

interface CallerPair {
  readonly real: Caller;
  readonly model: ModelCaller;
}

/** Returns the count of each verdict. Throws at the first decision that differs from the model. */
export function simulate(options: { readonly seed: number; readonly decisions: number }): Readonly<Record<Verdict, number>> {
  const comparison = new Comparison(options.seed);
  while (comparison.decisions < options.decisions) comparison.round();
  return comparison.verdicts;
}

class Comparison {
  decisions = 0;
  readonly verdicts: Record<Verdict, number> = { allowed: 0, noUser: 0, badToken: 0, denied: 0 };
  readonly #random: SimRandom;
  readonly #machine = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  readonly #model = new AuthModel();
  readonly #callers: CallerPair[];
  /** The state machine caches who was allowed to use a lease, so the same user is kept until denied. */
  #leaseUser: CallerPair;
  /** The lease of each key that has one. */
  readonly #leases = new Map<string, string>();

  constructor(seed: number) {
    this.#random = new SimRandom(seed);
    this.#callers = Array.from({ length: CALLERS }, () => this.#randomCaller());
    this.#leaseUser = this.#randomCaller();
    for (const lease of LEASES) applyCommands(this.#machine, (batch) => batch.grantLease(lease, 1_000));
  }

  round(): void {
    const change = this.#randomChange();
    applyCommands(this.#machine, (batch) => batch.changeAuth(change));
    this.#model.apply(change);
    // Keep the other callers so that their tokens become stale.
    this.#callers[this.#random.below(CALLERS)] = this.#randomCaller();
    for (let count = 0; count < REQUESTS_PER_CHANGE; count++) {
      const { required, accesses } = new RequestGenerator(this.#random).generate();
      for (const caller of this.#callers)
        this.#compare(caller, accesses, authorize(this.#machine.authStore, caller.real, required)?.code ?? "allowed");
    }
    for (let count = 0; count < 4; count++) this.#useLease(this.#random.chance(0.7) ? this.#leaseUser : undefined);
  }

  #compare({ model }: CallerPair, accesses: readonly ModelAccess[], real: Verdict): void {
    const expected = this.#model.decide(model, accesses);
    this.decisions++;
    this.verdicts[expected]++;
    if (real === expected) return;
    const details = inspect({ caller: model, wishes: accesses, accounts: this.#machine.authStore.copy() }, { depth: 4 });
    // Accepting an invalid token is a leak even if its user lacks the permission for this call.
    const isLeak = real === "allowed" || (real === "denied" && expected === "badToken");
    throw new Error(`${isLeak ? "a leak" : "a spurious denial"}: ${real} instead of ${expected}\n${details}`);
  }

  /**
   * Uses a lease, which requires write permission on all its keys. With no caller, acts as the
   * application.
   */
  #useLease(caller: CallerPair | undefined): void {
    const random = this.#random;
    const lease = random.pick(LEASES);
    // Cluster most of a lease's keys so that some user can write all of them.
    const key = random.pick(
      random.chance(0.95) ? UNIVERSE.filter((candidate) => candidate[0] === "/0"[LEASES.indexOf(lease)]) : UNIVERSE,
    );
    const leased = [...this.#leases].flatMap(([candidate, id]) => (id === lease ? [candidate] : []));
    const kind = random.chance(0.02) ? "revoke" : random.pick(["put", "put", "put", "txn", "renew"] as const);
    const put = { kind: "put", key: mapKeyToBytes(key), value: EMPTY, lease, ttlMs: undefined } as const;
    const untaken = { compare: [], success: [], failure: [{ ...put, ignoreValue: false, ignoreLease: false, prevKv: false }] };
    const build = (batch: CommandBatch): void => {
      if (kind === "put") batch.put(put.key, EMPTY, { lease });
      else if (kind === "txn") batch.txn(packTxn(untaken));
      else if (kind === "renew") batch.renewLeases(random.chance(0.5) ? [lease] : [lease, lease]);
      else batch.revokeLease(lease);
      if (caller !== undefined) batch.setCaller(caller.real);
      if (kind === "revoke") batch.grantLease(lease, 1_000);
    };
    const code = applyCommands(this.#machine, build, random.pick([1, 3, 1_000])) ?? "allowed";
    const keys = kind === "put" || kind === "txn" ? [key, ...leased] : leased;
    const accesses: ModelAccess[] = [keys.length === 0 ? { access: "user" } : { access: "write", keys }];
    if (caller !== undefined) this.#compare(caller, accesses, code === "writeDenied" ? "denied" : (code as Verdict));
    if (code !== "allowed" || this.#model.decide(this.#leaseUser.model, [{ access: "admin" }]) === "allowed")
      this.#leaseUser = random.pick(this.#callers);
    if (code === "allowed" && kind === "put") this.#leases.set(key, lease);
    if (code === "allowed" && kind === "revoke") for (const candidate of leased) this.#leases.delete(candidate);
  }

  #randomCaller(): CallerPair {
    const random = this.#random;
    const kind = random.pick(["token", "token", "token", "name", "name", "as", "issued", "issued", "nobody", "forged"] as const);
    if (kind === "forged") return { real: BAD_TOKEN, model: { user: "", token: { isValid: false } } };
    const user = kind === "nobody" || (kind === "issued" && random.chance(0.2)) ? "" : random.pick(USER_NAMES);
    const identity = {
      user,
      roles: kind === "issued" ? ROLE_NAMES.filter(() => random.chance(0.4)) : undefined,
      withoutRoot: random.chance(0.3),
      alwaysAuthorize: kind === "as",
    };
    const token = kind === "token" ? this.#model.logIn(user) : undefined;
    return {
      real: createCaller({ ...identity, revision: token && this.#machine.authStore.revision }),
      model: { ...identity, token },
    };
  }

  #randomGrant(): Grant {
    const random = this.#random;
    const key = random.pick(NAMED_KEYS);
    const end = random.chance(0.25) ? "" : random.pick(NAMED_KEYS.filter((candidate) => candidate > key || candidate === "\0"));
    return [random.pick(["read", "write", "readwrite"] as const), key, end];
  }

  #randomChange(): AuthChange {
    const random = this.#random;
    const user = random.pick(USER_NAMES);
    const role = random.pick(ROLE_NAMES);
    const grant = this.#randomGrant();
    const [, key, end] = random.pick([grant, ...this.#model.grantsOf(role)]);
    const revokePermission = { kind: "revokePermission", role, key, end } as const;
    if (!this.#model.isEnabled && random.chance(0.5))
      return random.pick<AuthChange>([{ kind: "enable" }, { kind: "grantRole", user: "root", role: "root" }]);
    if (random.chance(0.1))
      return random.pick<AuthChange>([
        { kind: "disable" },
        { kind: "deleteUser", user },
        { kind: "deleteRole", role },
        { kind: "changePassword", user, hash: HASH },
        { kind: "logIn", digest: "" },
      ]);
    return random.pick<AuthChange>([
      { kind: "addUser", user, hash: undefined, roles: [role] },
      { kind: "addRole", role, grants: [grant, this.#randomGrant()] },
      { kind: "grantRole", user, role },
      { kind: "revokeRole", user, role: random.chance(0.5) ? "root" : role },
      { kind: "grantPermission", role, grant },
      { kind: "grantPermission", role, grant: [grant[0], key, end] },
      revokePermission,
    ]);
  }
}
