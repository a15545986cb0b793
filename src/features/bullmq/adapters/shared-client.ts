/** What the backends of one factory share: a client that may not be open yet. */
import { checkClient } from "../../../adapters/client-argument.ts";
import type { Client } from "../../../client/client.ts";
import { rejectIfEtcd } from "../../../client/scope/feature-errors.ts";
import { scopeOf } from "../../../client/scope/scope.ts";

export class SharedClient {
  /** Set once `opened` has resolved. */
  client: Client | undefined;
  /** The names of this process's QueueEvents, by their backends. */
  readonly listeners: Map<object, string> = new Map();
  readonly opened: Promise<Client>;

  constructor(client: Client | PromiseLike<Client>) {
    const isPending = typeof (client as Partial<PromiseLike<Client>> | undefined)?.then === "function";
    this.opened = isPending
      ? Promise.resolve(client as PromiseLike<Client>).then((opened) => this.#accept(opened))
      : Promise.resolve(this.#accept(client as Client));
    // Each backend reports it.
    this.opened.catch(() => {});
  }

  #accept(client: Client): Client {
    checkClient(client);
    rejectIfEtcd(scopeOf(client).host, "bullmq", "etcd has no queues");
    return (this.client = client);
  }
}
