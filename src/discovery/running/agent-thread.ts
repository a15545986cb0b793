/**
 * Both ends of a ledger agent that runs on the backup thread, where a blocked application delays neither a tiebreak nor the
 * cluster lease.
 */
// oxlint-disable-next-line no-restricted-imports -- type-only import
import type { MessagePort } from "node:worker_threads";
import type { Bucket } from "../../backup/buckets/bucket.ts";
import type { StoreThread } from "../../backup/upload/start-backup.ts";
import { asEngineError, EngineError, fromWire, toWire, type WireError } from "../../errors.ts";
import type { Agent, AgentEvent, AgentSettings } from "./agent-messages.ts";
import { LedgerAgent } from "./ledger-agent.ts";
import type { NodeAccess } from "../../member/node-access.ts";

type ToAgent = AgentSettings | "checkWins";
type FromAgent = AgentEvent | { readonly kind: "checked"; readonly error?: WireError };

/** The replica's end. If the thread fails, the one that replaces it continues from the latest settings. */
export class AgentProxy implements Agent {
  #port: MessagePort | undefined;
  #settings: AgentSettings;
  #check: { resolve(): void; reject(error: EngineError): void } | undefined;

  constructor(thread: StoreThread, settings: AgentSettings, emit: (event: AgentEvent) => void) {
    this.#settings = settings;
    thread.connectAgent((port) => {
      this.#port = port.on("message", (message: FromAgent) => {
        if (message.kind !== "checked") return emit(message);
        if (message.error === undefined) this.#check?.resolve();
        else this.#check?.reject(fromWire(message.error));
      });
      port.once("close", () => this.#port === port && this.stop());
      port.unref();
      this.update(this.#settings);
    });
  }

  update(settings: AgentSettings): void {
    this.#settings = settings;
    this.#port?.postMessage(settings satisfies ToAgent, []);
  }

  /** A replica calls this once, as it starts. */
  checkWins(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#check = { resolve, reject };
      if (this.#port === undefined) this.stop();
      else this.#port.postMessage("checkWins" satisfies ToAgent, []);
    });
  }

  stop(): void {
    this.#port?.close();
    this.#port = undefined;
    this.#check?.reject(new EngineError("CLOSED", "the backup thread has stopped", {}));
  }
}

/** The backup thread's end. */
export class AgentHost {
  /** Whether the cluster has gone on without this member. */
  isObsolete = false;
  readonly #start: (settings: AgentSettings) => LedgerAgent;
  #agent: LedgerAgent | undefined;

  constructor(node: NodeAccess, bucket: Bucket, port: MessagePort) {
    const post = (message: FromAgent): void => {
      this.isObsolete ||= message.kind === "ended" || message.kind === "lost";
      port.postMessage(message, []);
    };
    this.#start = (settings) => new LedgerAgent(node, bucket, settings, post);
    port.once("close", () => this.#agent?.stop());
    port.on("message", (message: ToAgent) => {
      if (message !== "checkWins") return this.agentFor(message).update(message);
      this.#agent!.checkWins().then(
        () => post({ kind: "checked" }),
        (error: unknown) => post({ kind: "checked", error: toWire(asEngineError(error)) }),
      );
    });
  }

  /** Starts the agent unless it runs. The notice of an exit may overtake the first message on the port. */
  agentFor(settings: AgentSettings): LedgerAgent {
    return (this.#agent ??= this.#start(settings));
  }
}
