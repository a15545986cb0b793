/**
 * Compares real authorization decisions with those of the reference model in simple-accounts.ts.
 * Users and roles change at random through commands applied to a real state machine, and after each
 * change callers of every kind issue random requests. Requests that use leases are applied too,
 * because only the state machine knows a lease's keys.
 */
import { inspect } from "node:util";
import { bytesOfMapKey } from "../../../core/bytes.ts";
import type { AccountChange } from "../../../core/kv/accounts/account-change.ts";
import { BAD_TOKEN, createCaller, type Caller } from "../../../core/kv/accounts/caller.ts";
import type { Grant } from "../../../core/kv/accounts/grants.ts";
import { judge } from "../../../core/kv/accounts/judge.ts";
import type { CommandBatch } from "../../../core/kv/commands/command.ts";
import { packTxn } from "../../../core/kv/commands/txn-codec.ts";
import { KvMachine } from "../../../core/kv/machine/machine.ts";
import { createTable } from "../../../core/kv/table/packed-table.ts";
import { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { applyCommands } from "./batches.ts";
import { RequestDraw, ROLE_NAMES, USER_NAMES } from "./drawn-requests.ts";
import { NAMED_KEYS, SimpleAccounts, UNIVERSE, type SimpleCaller, type Verdict, type Wish } from "./simple-accounts.ts";

const HASH = `$2b$04$${"a".repeat(53)}`;
const LEASES = ["0000000000000001", "0000000000000002"];
const CALLERS = 16;
const REQUESTS_A_CHANGE = 8;
const NOTHING = new Uint8Array(0);

interface BothCallers {
  readonly real: Caller;
  readonly simple: SimpleCaller;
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
  readonly #simple = new SimpleAccounts();
  readonly #callers: BothCallers[];
  /** The state machine caches who was allowed to use a lease, so the same user is kept until denied. */
  #leaseUser: BothCallers;
  /** The lease of each key that has one. */
  readonly #leases = new Map<string, string>();

  constructor(seed: number) {
    this.#random = new SimRandom(seed);
    this.#callers = Array.from({ length: CALLERS }, () => this.#drawCaller());
    this.#leaseUser = this.#drawCaller();
    for (const lease of LEASES) applyCommands(this.#machine, (batch) => batch.grantLease(lease, 1_000));
  }

  round(): void {
    const change = this.#drawChange();
    applyCommands(this.#machine, (batch) => batch.changeAccounts(change));
    this.#simple.apply(change);
    // Keep the other callers so that their tokens become stale.
    this.#callers[this.#random.below(CALLERS)] = this.#drawCaller();
    for (let count = 0; count < REQUESTS_A_CHANGE; count++) {
      const { needs, wishes } = new RequestDraw(this.#random).draw();
      for (const caller of this.#callers)
        this.#compare(caller, wishes, judge(this.#machine.accounts, caller.real, needs)?.code ?? "allowed");
    }
    for (let count = 0; count < 4; count++) this.#useLease(this.#random.chance(0.7) ? this.#leaseUser : undefined);
  }

  #compare({ simple }: BothCallers, wishes: readonly Wish[], real: Verdict): void {
    const expected = this.#simple.decide(simple, wishes);
    this.decisions++;
    this.verdicts[expected]++;
    if (real === expected) return;
    const facts = inspect({ caller: simple, wishes, accounts: this.#machine.accounts.copy() }, { depth: 4 });
    throw new Error(`${real === "allowed" ? "a leak" : "a spurious denial"}: ${real} instead of ${expected}\n${facts}`);
  }

  /**
   * Uses a lease, which requires write permission on all its keys. With no caller, acts as the
   * application.
   */
  #useLease(caller: BothCallers | undefined): void {
    const random = this.#random;
    const lease = random.pick(LEASES);
    // Cluster most of a lease's keys so that some user can write all of them.
    const key = random.pick(random.chance(0.95) ? UNIVERSE.filter((each) => each[0] === "/0"[LEASES.indexOf(lease)]) : UNIVERSE);
    const leased = [...this.#leases].flatMap(([each, id]) => (id === lease ? [each] : []));
    const kind = random.chance(0.02) ? "revoke" : random.pick(["put", "put", "put", "txn", "renew"] as const);
    const put = { kind: "put", key: bytesOfMapKey(key), value: NOTHING, lease, ttlMs: undefined } as const;
    const untaken = { compare: [], success: [], failure: [{ ...put, ignoreValue: false, ignoreLease: false, prevKv: false }] };
    const build = (batch: CommandBatch): void => {
      if (kind === "put") batch.put(put.key, NOTHING, { lease });
      else if (kind === "txn") batch.txn(packTxn(untaken));
      else if (kind === "renew") batch.renewLeases(random.chance(0.5) ? [lease] : [lease, lease]);
      else batch.revokeLease(lease);
      if (caller !== undefined) batch.calledBy(caller.real);
      if (kind === "revoke") batch.grantLease(lease, 1_000);
    };
    const code = applyCommands(this.#machine, build, random.pick([1, 3, 1_000])) ?? "allowed";
    const keys = kind === "put" || kind === "txn" ? [key, ...leased] : leased;
    const wishes: Wish[] = [keys.length === 0 ? { access: "user" } : { access: "write", keys }];
    if (caller !== undefined) this.#compare(caller, wishes, code === "writeDenied" ? "denied" : (code as Verdict));
    if (code !== "allowed" || this.#simple.decide(this.#leaseUser.simple, [{ access: "admin" }]) === "allowed")
      this.#leaseUser = random.pick(this.#callers);
    if (code === "allowed" && kind === "put") this.#leases.set(key, lease);
    if (code === "allowed" && kind === "revoke") for (const each of leased) this.#leases.delete(each);
  }

  #drawCaller(): BothCallers {
    const random = this.#random;
    const kind = random.pick(["token", "token", "token", "name", "name", "as", "issued", "issued", "nobody", "forged"] as const);
    if (kind === "forged") return { real: BAD_TOKEN, simple: { user: "", token: { isGood: false } } };
    const user = kind === "nobody" || (kind === "issued" && random.chance(0.2)) ? "" : random.pick(USER_NAMES);
    const facts = {
      user,
      roles: kind === "issued" ? ROLE_NAMES.filter(() => random.chance(0.4)) : undefined,
      withoutRoot: random.chance(0.3),
      isAlwaysJudged: kind === "as",
    };
    const token = kind === "token" ? this.#simple.logIn(user) : undefined;
    return { real: createCaller({ ...facts, revision: token && this.#machine.accounts.revision }), simple: { ...facts, token } };
  }

  #drawGrant(): Grant {
    const random = this.#random;
    const key = random.pick(NAMED_KEYS);
    const end = random.chance(0.25) ? "" : random.pick(NAMED_KEYS.filter((each) => each > key || each === "\0"));
    return [random.pick(["read", "write", "readwrite"] as const), key, end];
  }

  #drawChange(): AccountChange {
    const random = this.#random;
    const user = random.pick(USER_NAMES);
    const role = random.pick(ROLE_NAMES);
    const grant = this.#drawGrant();
    const [, key, end] = random.pick([grant, ...this.#simple.grantsOf(role)]);
    const revokePermission = { kind: "revokePermission", role, key, end } as const;
    if (!this.#simple.isEnabled && random.chance(0.5))
      return random.pick<AccountChange>([{ kind: "enable" }, { kind: "grantRole", user: "root", role: "root" }]);
    if (random.chance(0.1))
      return random.pick<AccountChange>([
        { kind: "disable" },
        { kind: "deleteUser", user },
        { kind: "deleteRole", role },
        { kind: "changePassword", user, hash: HASH },
        { kind: "logIn", digest: "" },
      ]);
    return random.pick<AccountChange>([
      { kind: "addUser", user, hash: undefined, roles: [role] },
      { kind: "addRole", role, grants: [grant, this.#drawGrant()] },
      { kind: "grantRole", user, role },
      { kind: "revokeRole", user, role: random.chance(0.5) ? "root" : role },
      { kind: "grantPermission", role, grant },
      { kind: "grantPermission", role, grant: [grant[0], key, end] },
      revokePermission,
    ]);
  }
}
