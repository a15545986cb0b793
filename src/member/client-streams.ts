/** The watches and leases of a member's client, which outlast a node or end with it. */
import type { CallId, FromNode, NodePort, ToNode } from "../protocol/messages.ts";
import { ResumableWatch } from "../protocol/resumable-watch.ts";

export class ClientStreams {
  readonly #watches = new Map<CallId, ResumableWatch>();
  readonly #keptAlive = new Set<CallId>();
  readonly #connection = { send: (message: ToNode): void => void this.#outbox.push(message) };
  #outbox: ToNode[] = [];

  /** Returns the messages to post. Without a node, a new watch starts on the next node. */
  route(messages: readonly ToNode[], node: { revision(): number } | undefined): readonly ToNode[] {
    for (const message of messages) {
      if (message.kind === "watch") {
        const watch = new ResumableWatch(message);
        this.#watches.set(message.call, watch);
        if (node !== undefined) watch.open(this.#connection, node.revision());
      } else if (message.kind === "watchProgress") this.#watches.get(message.watch)?.requestProgress();
      else {
        this.#observe(message);
        this.#outbox.push(message);
      }
    }
    return this.#takeOutbox();
  }

  #observe(message: ToNode): void {
    if (message.kind === "keepAlive") this.#keptAlive.add(message.call);
    else if (message.kind === "cancel") {
      this.#watches.delete(message.call);
      this.#keptAlive.delete(message.call);
    } else if (message.kind === "watchCredit")
      for (let i = 0; i < message.watches.length; i++) this.#watches.get(message.watches[i]!)?.addCredit(message.bytes[i]!);
  }

  /** Returns undefined for what the client already has from an earlier node, or will get from the next. */
  filter(response: FromNode & { readonly call: CallId }, port: NodePort): FromNode | undefined {
    if (response.kind === "lost") this.#keptAlive.delete(response.call);
    const watch = this.#watches.get(response.call);
    if (watch === undefined) return response;
    const filtered = watch.isDetached ? undefined : watch.filter(response);
    if (this.#outbox.length > 0) port.post(this.#takeOutbox());
    return filtered;
  }

  /** Returns the notices for the holders of leases, which nobody renews from now on. */
  detach(): FromNode[] {
    for (const watch of this.#watches.values()) watch.detach();
    const notices = [...this.#keptAlive].map((call): FromNode => ({ kind: "lost", call }));
    this.#keptAlive.clear();
    return notices;
  }

  /** Returns the messages that continue the watches. */
  resume(revision: number): readonly ToNode[] {
    for (const watch of this.#watches.values()) watch.open(this.#connection, revision);
    return this.#takeOutbox();
  }

  #takeOutbox(): readonly ToNode[] {
    const messages = this.#outbox;
    this.#outbox = [];
    return messages;
  }
}
