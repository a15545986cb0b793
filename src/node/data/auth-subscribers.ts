/**
 * Streams users and roles to callers' threads. A thread that authorizes calls receives a copy and
 * then every change, in order with all other messages, so by the time it sees a response or event
 * it has all earlier permission changes.
 */
import type { AuthChange } from "../../core/kv/auth/auth-change.ts";
import { asciiJson } from "../../core/ascii-json.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { SHARED_AUTH_VERSION, type AuthStaleness, type AuthUpdate, type CallId } from "../../protocol/messages.ts";
import type { Call } from "../../protocol/call-table.ts";
import type { StateHost } from "../context/replicated-state.ts";
import type { NodeMachine } from "../persistence/node-machine.ts";

/** One per node. */
export class AuthSubscribers {
  readonly #host: StateHost;
  /** At most one call per thread. */
  readonly #subscribers = new Set<CallId>();
  #machine: NodeMachine;
  #staleness: AuthStaleness;
  #isCaughtUp = false;

  constructor(host: StateHost, machine: NodeMachine) {
    this.#host = host;
    this.#staleness = host.authStaleness();
    this.#machine = machine;
    this.replace(machine);
  }

  subscribe(call: CallId): void {
    this.#subscribers.add(call);
    this.#host.post({ kind: "authUpdate", call, update: this.#fullCopy() });
  }

  cancel(call: CallId): void {
    this.#subscribers.delete(call);
  }

  list({ call, list }: Call<"authInfo">): void {
    const { authStore } = this.#machine.kv;
    const users = list === "users" ? Array.from(authStore.users(), ({ name, roles }) => asciiJson({ user: name, roles })) : [];
    const texts = list === "roles" ? Array.from(authStore.roles(), ({ text }) => text) : users;
    const revision = authStore.revision + authStore.revisionOffset(this.#host.clusterId());
    this.#host.post({ kind: "authInfo", call, isEnabled: authStore.isEnabled, revision, texts });
  }

  /** Called when a snapshot has replaced the state. */
  replace(machine: NodeMachine): void {
    this.#machine = machine;
    machine.kv.onAuthChanged = (change, caller) => this.#onChange(change, caller);
    this.#publish();
    if (this.#subscribers.size > 0) this.#broadcast(this.#fullCopy());
  }

  onCaughtUp(): void {
    this.#isCaughtUp = true;
    this.#publish();
    if (this.#staleness !== "none") this.#broadcast({ kind: "caughtUp" });
    this.#staleness = "none";
  }

  #onChange(change: AuthChange, caller: Caller | undefined): void {
    this.#publish();
    this.#broadcast({ kind: "change", change, caller, ageMs: Math.max(0, this.#host.leaseClock() - this.#machine.kv.clockMs) });
  }

  #publish(): void {
    const { table, kv } = this.#machine;
    table.setShared(SHARED_AUTH_VERSION, kv.authStore.version);
    if (this.#isCaughtUp) this.#host.saveAuthEnabled(kv.authStore.isEnabled);
  }

  #fullCopy(): AuthUpdate {
    return { kind: "copy", texts: this.#machine.kv.authStore.copy(), staleness: this.#staleness };
  }

  #broadcast(update: AuthUpdate): void {
    for (const call of this.#subscribers) this.#host.post({ kind: "authUpdate", call, update });
  }
}
