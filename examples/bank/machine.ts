/**
 * A bank as a replicated state machine. Each transfer between accounts is a single command, so it
 * is atomic and two transfers cannot spend the same money. The state machine runs on the node's
 * thread and is deterministic.
 */
import type { Command, OpenStateMachine, StateMachine } from "d-engine/raft";

export type Order =
  | { readonly kind: "deposit"; readonly to: string; readonly amount: number }
  | { readonly kind: "transfer"; readonly from: string; readonly to: string; readonly amount: number };

/** The result of an order, whether it succeeded or was rejected. */
export type Receipt = { readonly done: true; readonly balance: number } | { readonly done: false; readonly reason: string };

export class Bank implements StateMachine {
  #accounts = new Map<string, number>();

  apply(commands: readonly Command[]): readonly Uint8Array[] {
    return commands.map(({ bytes }) => encode(this.#execute(decode(bytes) as Order)));
  }

  #execute(order: Order): Receipt {
    if (!Number.isSafeInteger(order.amount) || order.amount <= 0) return { done: false, reason: "invalid amount" };
    if (order.kind === "transfer") {
      const remaining = (this.#accounts.get(order.from) ?? 0) - order.amount;
      if (remaining < 0) return { done: false, reason: `${order.from} has insufficient funds` };
      this.#accounts.set(order.from, remaining);
    }
    const balance = (this.#accounts.get(order.to) ?? 0) + order.amount;
    this.#accounts.set(order.to, balance);
    return { done: true, balance };
  }

  /** Returns the balance of the account named by the query, or the total if the name is empty. */
  read(query: Uint8Array): Uint8Array {
    const name = decode(query) as string;
    if (name !== "") return encode(this.#accounts.get(name) ?? 0);
    return encode([...this.#accounts.values()].reduce((sum, balance) => sum + balance, 0));
  }

  /**
   * Copies the accounts before yielding the first chunk, because orders may be applied between
   * chunks.
   */
  *snapshot(): Generator<Uint8Array> {
    const accounts = [...this.#accounts];
    for (const account of accounts) yield encode(account, "\n");
  }

  async restore(chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const decoder = new TextDecoder();
    let text = "";
    for await (const chunk of chunks) text += decoder.decode(chunk, { stream: true });
    const lines = text.split("\n").slice(0, -1);
    this.#accounts = new Map(lines.map((line) => JSON.parse(line) as [string, number]));
  }
}

export function encode(value: unknown, suffix = ""): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value) + suffix);
}

export function decode(bytes: Uint8Array): unknown {
  return JSON.parse(new TextDecoder().decode(bytes));
}

const open: OpenStateMachine = () => new Bank();
export default open;
