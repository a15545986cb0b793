/** Decides whether a client keeps its process alive. */
import type { Undo } from "../host/async/cancellation.ts";
import type { NodePort } from "../protocol/messages.ts";

/**
 * What keeps the process alive:
 * - "always": the open client, as while it opens and after ref().
 * - "whileInUse": pending calls, background work and subscriptions. Applications get this.
 * - "whileAwaited": only pending calls, as after unref().
 */
export type RefMode = "always" | "whileInUse" | "whileAwaited";

/** A request in flight needs no reference from here, because the timer that enforces its deadline is one. */
export class ProcessRef {
  readonly #port: Pick<NodePort, "ref" | "unref"> | undefined;
  #mode: RefMode = "always";
  readonly #users = new Set<object>();
  #waits = 0;
  #isReferenced = true;

  constructor(port?: Pick<NodePort, "ref" | "unref">) {
    this.#port = port;
  }

  get mode(): RefMode {
    return this.#mode;
  }

  setMode(mode: RefMode): void {
    this.#mode = mode;
    this.#update();
  }

  /** Counts background work or a subscription until the returned function is called, which is idempotent. */
  retain(): Undo {
    const release = (): void => this.removeUser(release);
    this.addUser(release);
    return release;
  }

  /** Like retain(), for an object that lives long, because it needs no closure. */
  addUser(user: object): void {
    this.#users.add(user);
    this.#update();
  }

  /** Idempotent. */
  removeUser(user: object): void {
    this.#users.delete(user);
    this.#update();
  }

  /** Counts a call that waits without a request in flight, such as lock(), until it settles. Returns `pending`. */
  retainUntil<T>(pending: Promise<T>): Promise<T> {
    this.#waits++;
    this.#update();
    pending.then(this.#onSettled, this.#onSettled);
    return pending;
  }

  readonly #onSettled = (): void => {
    this.#waits--;
    this.#update();
  };

  #update(): void {
    const isNeeded = this.#mode === "always" || this.#waits > 0 || (this.#mode === "whileInUse" && this.#users.size > 0);
    if (isNeeded === this.#isReferenced) return;
    this.#isReferenced = isNeeded;
    if (isNeeded) this.#port?.ref();
    else this.#port?.unref();
  }
}
