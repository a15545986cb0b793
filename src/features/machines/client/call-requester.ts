/** Finds a process that serves a machine, sends it requests, and matches its replies. See call-messages.ts. */
import type { Client } from "../../../client/client.ts";
import type { Primitives } from "../../../client/primitives.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import type { FeatureHost, Scope } from "../../../client/scope/scope.ts";
import { asEngineError, EngineError, fromWire, type WireError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { randomSecret } from "../../../host/random.ts";
import type { Subscription } from "../../channels/api.ts";
import type { MachineKeys } from "../format.ts";
import { MACHINE_PROCESS_POLL_MS } from "../limits.ts";
import { replyChannelOf, requestChannelOf } from "./call-messages.ts";
import type { RequestKind, CallReplies, CallReply, CallRequests } from "./call-messages.ts";
import { noProcessError, readProcesses } from "./machine-processes.ts";

/** A process that has not replied after this long may be dead, so the request is sent again, to another if there is one. */
const RESEND_MS = 1_000;

export interface ProcessReply<Kind extends RequestKind> {
  readonly process: string;
  readonly reply: CallReplies[Kind];
}

export class CallRequester {
  readonly #host: FeatureHost;
  readonly #client: Primitives;
  readonly #namespace: Pick<Client, "channel">;
  readonly #keys: MachineKeys;
  readonly #caller: string;
  readonly #pending = new Map<number, { onReply(reply: CallReply): void; onError(error: EngineError): void }>();
  #subscription: Subscription<CallReply> | undefined;
  /** The serving processes that have not failed to reply, in the order in which to ask them. */
  #processes: string[] = [];
  /** When all have, those that did so last are asked last. */
  #silent: string[] = [];
  /** Resolves when the lookup of processes in flight ends. */
  #lookup: Promise<unknown> | undefined;
  #lastId = 0;

  constructor({ host, rootClient }: Scope, keys: MachineKeys) {
    this.#host = host;
    this.#client = rootClient;
    this.#namespace = (rootClient as Client).namespace(keys.prefix);
    this.#keys = keys;
    this.#caller = randomSecret(host.random);
  }

  /** Asks `process`, or else any, until one replies or `call` is canceled. */
  async ask<Kind extends RequestKind>(
    kind: Kind,
    fields: CallRequests[Kind],
    call: Cancellation,
    process?: string,
  ): Promise<ProcessReply<Kind>> {
    const id = ++this.#lastId;
    const ended = new Cancellation();
    let received: CallReply | undefined;
    const onError = (error: EngineError): void => ended.cancel(() => error);
    const onReply = (reply: CallReply): void => {
      received ??= reply;
      ended.cancel(() => new EngineError("CLOSED", "the request has its reply", {}));
    };
    this.#pending.set(id, { onReply, onError });
    const undo = ended.cancelWith(call);
    void this.#send({ kind, ...fields, caller: this.#caller, id }, ended, process).catch((error) =>
      onError(asEngineError(error)),
    );
    await ended.wait();
    undo();
    this.#pending.delete(id);
    if (received === undefined) throw ended.reason!;
    if ("error" in received) throw fromWire(received.error as WireError);
    return { process: received.process, reply: received.reply as CallReplies[Kind] };
  }

  async #send(
    request: { readonly kind: RequestKind; readonly [field: string]: unknown },
    ended: Cancellation,
    only?: string,
  ): Promise<void> {
    const { clock } = this.#host;
    while (!ended.isCancelled()) {
      let process: string | undefined;
      try {
        [process] = await Promise.all([only ?? this.#findProcess(), this.#listen()]);
        if (process !== undefined) await this.#namespace.channel(requestChannelOf(process, request.kind)).publish(request);
      } catch (error) {
        const isFinal = EngineError.is(error, "OVERLOADED") || (EngineError.is(error, "UNAVAILABLE") && !error.mayHaveApplied);
        if (isFinal || !isOutage(error)) throw error;
      }
      await ended.sleep(clock, process === undefined ? MACHINE_PROCESS_POLL_MS : RESEND_MS);
      if (process !== undefined && !ended.isCancelled()) this.avoid(process);
    }
  }

  /** Makes later requests go to another process. */
  avoid(process: string): void {
    this.#processes = this.#processes.filter((each) => each !== process);
    this.#silent = [...this.#silent.filter((each) => each !== process), process];
  }

  /** Resolves with undefined if some process has the machine open, but none serves it yet. */
  async #findProcess(): Promise<string | undefined> {
    // A lookup in flight may have started before a process opened the machine, so only its success spares another.
    if (this.#processes.length === 0 && this.#lookup !== undefined) await this.#lookup;
    if (this.#processes.length > 0) return this.#processes[0];
    const lookup = this.#lookUpProcesses();
    this.#lookup = lookup.catch(() => {}).then(() => (this.#lookup = undefined));
    await lookup;
    return this.#processes[0];
  }

  async #lookUpProcesses(): Promise<void> {
    const { processes } = await readProcesses(this.#client, this.#keys, {});
    // A process of 1.0.0-rc.5 has no format, and does not listen.
    const capable = [...processes].filter(([, { format }]) => format !== undefined);
    if (capable.length === 0) throw noProcessError(this.#keys.name, processes.size > 0);
    const serving = capable.flatMap(([session, { status }]) => (status === "serving" ? [session] : []));
    const start = this.#host.random.uint32() % Math.max(1, serving.length);
    this.#silent = this.#silent.filter((each) => processes.has(each));
    this.#processes = [...serving.slice(start), ...serving.slice(0, start)].toSorted(
      (a, b) => this.#silent.indexOf(a) - this.#silent.indexOf(b),
    );
  }

  async #listen(): Promise<void> {
    if (this.#subscription === undefined) {
      this.#subscription = this.#namespace.channel<CallReply>(replyChannelOf(this.#caller)).subscribe();
      void this.#receive(this.#subscription);
    }
    await this.#subscription.ready();
  }

  /** Never rejects. */
  async #receive(subscription: Subscription<CallReply>): Promise<void> {
    try {
      for await (const event of subscription)
        if (event.kind === "message") this.#pending.get(event.data?.id)?.onReply(event.data);
    } catch (error) {
      this.#subscription = undefined;
      for (const { onError } of this.#pending.values()) onError(asEngineError(error));
    }
  }

  async close(): Promise<void> {
    await this.#subscription?.close();
  }
}
