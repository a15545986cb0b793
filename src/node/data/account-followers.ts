/**
 * Streams users and roles to callers' threads. A thread that authorizes calls receives a copy and
 * then every change, in order with all other messages, so by the time it sees a response or event
 * it has all earlier permission changes.
 */
import type { AccountChange } from "../../core/kv/accounts/account-change.ts";
import { asciiJson } from "../../core/kv/accounts/ascii-json.ts";
import type { Caller } from "../../core/kv/accounts/caller.ts";
import { SHARED_ACCOUNTS_VERSION, type AccountsDoubt, type AccountsNews, type CallId } from "../context/boundary.ts";
import type { Call } from "../context/call-table.ts";
import type { StateHost } from "../context/replicated-state.ts";
import type { NodeMachine } from "../stored/node-machine.ts";

/** One per key-value node. */
export class AccountFollowers {
  readonly #host: StateHost;
  /** At most one call per thread. */
  readonly #followers = new Set<CallId>();
  #machine: NodeMachine;
  #doubt: AccountsDoubt;
  #isCaughtUp = false;

  constructor(host: StateHost, machine: NodeMachine) {
    this.#host = host;
    this.#doubt = host.accountsDoubt();
    this.#machine = machine;
    this.replace(machine);
  }

  follow(call: CallId): void {
    this.#followers.add(call);
    this.#host.post({ kind: "accountsNews", call, news: this.#copy() });
  }

  cancel(call: CallId): void {
    this.#followers.delete(call);
  }

  list({ call, list }: Call<"accounts">): void {
    const { accounts } = this.#machine.kv;
    const users = list === "users" ? Array.from(accounts.users(), ({ name, roles }) => asciiJson({ user: name, roles })) : [];
    const texts = list === "roles" ? Array.from(accounts.roles(), ({ text }) => text) : users;
    const revision = accounts.revision + accounts.revisionOffset(this.#host.clusterId());
    this.#host.post({ kind: "accounts", call, isEnabled: accounts.isEnabled, revision, texts });
  }

  /** Called when a snapshot has replaced the state. */
  replace(machine: NodeMachine): void {
    this.#machine = machine;
    machine.kv.onAccountsChanged = (change, caller) => this.#onChange(change, caller);
    this.#publish();
    if (this.#followers.size > 0) this.#tell(this.#copy());
  }

  onCaughtUp(): void {
    this.#isCaughtUp = true;
    this.#publish();
    if (this.#doubt !== "none") this.#tell({ kind: "caughtUp" });
    this.#doubt = "none";
  }

  #onChange(change: AccountChange, caller: Caller | undefined): void {
    this.#publish();
    this.#tell({ kind: "change", change, caller, ageMs: Math.max(0, this.#host.leaseClock() - this.#machine.kv.clockMs) });
  }

  #publish(): void {
    const { table, kv } = this.#machine;
    table.setShared(SHARED_ACCOUNTS_VERSION, kv.accounts.version);
    if (this.#isCaughtUp) this.#host.noteAuth(kv.accounts.isEnabled);
  }

  #copy(): AccountsNews {
    return { kind: "copy", texts: this.#machine.kv.accounts.copy(), doubt: this.#doubt };
  }

  #tell(news: AccountsNews): void {
    for (const call of this.#followers) this.#host.post({ kind: "accountsNews", call, news });
  }
}
