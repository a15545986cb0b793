/** Serves the callers that have no copy of the state. See call-messages.ts. */
import type { Revision } from "../../../client/kv.ts";
import { isOutage } from "../../../client/scope/feature-errors.ts";
import { toStoredError } from "../../../client/supervision/error-serializer.ts";
import { asEngineError, blameArgument, EngineError, invalidArgument, messageOf, toWire } from "../../../errors.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import type { CommandsEntry } from "../format.ts";
import { MACHINE_REPLY_BYTES_MAX } from "../limits.ts";
import { replyChannelOf, requestChannelOf, requestPrefixOf } from "./call-messages.ts";
import type { RequestKind, CallReplies, CallReply, CallRequest, CallRequests, ValueForm } from "./call-messages.ts";
import type { CommandEncoder, EncodedCall } from "./command-encoder.ts";
import { uncopyableResultError } from "./command-run.ts";
import type { MachineOutcome } from "./idempotency-table.ts";
import type { LogFollower } from "./log-follower.ts";
import type { MachineQueries } from "./machine-queries.ts";
import type { MachineRuntime } from "./machine-runtime.ts";
import { decodeData, encodeData } from "./machine-values.ts";
import { checkPath, findByPath, suggestParts, formatAsJson } from "./state-paths.ts";

/** Beyond this many prepared commands, or as many collected outcomes, the oldest is forgotten. */
const PREPARED_MAX = 10_000;
const COLLECTED_CHARACTERS_MAX = 16 << 20;
/** Further requests are dropped, and their callers try another process. */
const REQUESTS_MAX = 10_000;
const CALLER_ID = /^[\w-]{1,64}$/;

export class CallResponder {
  readonly #runtime: MachineRuntime;
  readonly #follower: LogFollower;
  readonly #queries: MachineQueries;
  readonly #encoder: CommandEncoder;
  /** By the key of their entry. */
  readonly #prepared = new Map<string, { outcome?: MachineOutcome | "overtaken" | undefined }>();
  /** A reply may be lost, and its caller then asks again. */
  readonly #collected = new Map<string, { readonly reply: CallReplies["collect"]; readonly characters: number }>();
  #collectedCharacters = 0;
  #requests = 0;

  constructor(runtime: MachineRuntime, follower: LogFollower, queries: MachineQueries, encoder: CommandEncoder) {
    this.#runtime = runtime;
    this.#follower = follower;
    this.#queries = queries;
    this.#encoder = encoder;
  }

  start(): void {
    const { namespace, log, stopped } = this.#runtime;
    // The name of a machine can be too long for a channel, which its callers are told.
    const channel = bestEffort(() => namespace.channel<CallRequest>(requestPrefixOf(log.session)));
    if (channel === undefined) return;
    const listen = async (): Promise<void> => {
      for await (const event of channel.subscribe({ asPrefix: true, signal: stopped.signal }))
        if (event.kind === "message") void this.#onRequest(event.channel, event.data);
    };
    void this.#runtime.repeat(listen, { isEssential: false });
  }

  awaitsEntry(key: string): boolean {
    return this.#prepared.size > 0 && this.#prepared.has(key);
  }

  onApplied(key: string, outcomes: readonly MachineOutcome[] | undefined): void {
    this.#prepared.get(key)!.outcome = outcomes?.[0] ?? "overtaken";
  }

  /** No verdict can confirm the outcomes of a replica that has been discarded. */
  dropOutcomes(): void {
    for (const prepared of this.#prepared.values()) prepared.outcome = undefined;
  }

  /** Never rejects. Whoever may read the machine can send any JSON. */
  async #onRequest(channel: string, request: CallRequest | null): Promise<void> {
    const { namespace, log, counts } = this.#runtime;
    const isValid = typeof request?.caller === "string" && CALLER_ID.test(request.caller) && typeof request.id === "number";
    if (!isValid || channel !== requestChannelOf(log.session, request.kind) || this.#requests >= REQUESTS_MAX) return;
    const reply = (fields: { reply: CallReplies[RequestKind] } | { error: ReturnType<typeof toWire> }): Promise<void> =>
      namespace.channel<CallReply>(replyChannelOf(request.caller)).publish({ id: request.id, process: log.session, ...fields });
    this.#requests++;
    if (request.kind !== "collect") counts.remoteCalls++;
    await this.#serve(request)
      .then(
        (result) => reply({ reply: result }),
        // Another process may be able to serve it.
        (error: unknown) => (this.#isOwnProblem(error) ? undefined : reply({ error: toWire(asEngineError(error)) })),
      )
      .catch(() => {}); // The caller asks again.
    this.#requests--;
  }

  #isOwnProblem(error: unknown): boolean {
    if (!EngineError.is(error) || error.mayHaveApplied) return false;
    return isOutage(error) || error.code === "CLOSED" || error.code === "INCOMPATIBLE";
  }

  async #serve(request: CallRequest): Promise<CallReplies[RequestKind]> {
    if (request.kind === "read") return await this.#read(request);
    return await (request.kind === "prepare" ? this.#prepare(request) : this.#collect(request));
  }

  /** It reads the state of the version in effect, so that all processes give the same answer. */
  async #read({ path, form }: CallRequests["read"]): Promise<CallReplies["read"]> {
    checkPath(path);
    const { host } = this.#runtime;
    const options = host.cheapestConsistency === undefined ? {} : ({ consistency: "linearizable" } as const);
    return await this.#queries.whenCurrent(options, false, ({ root, position: { revision, version } }) => {
      const value = findByPath(root, path);
      try {
        return { value: encodeReply(value, form), revision, version };
      } catch (error) {
        throw invalidArgument("path", `the value there cannot be returned, because ${messageOf(error)}; ${suggestParts(value)}`);
      }
    });
  }

  async #prepare({ name, input: text, idempotencyKey }: CallRequests["prepare"]): Promise<CallReplies["prepare"]> {
    const { log } = this.#runtime;
    const encoder = this.#encoder;
    const { rules, position } = await this.#queries.whenCurrent({}, true, (replica) => replica);
    if (!rules!.commands.has(name)) encoder.checkCommand(name);
    const input = blameArgument("input", () => decodeData(text));
    const idempotency = encoder.toIdempotency(name, input, idempotencyKey);
    const call: EncodedCall = { name, idempotency, command: undefined, characters: 0 };
    const result = await encoder.validate(name, input, rules!);
    const { format, revision } = position;
    encoder.encode(call, result === undefined ? input : encoder.outputOf(name, result), format);
    const entry: CommandsEntry = { kind: "commands", version: rules!.version, ...log.timesOf(format), commands: [call.command!] };
    const key = log.nextKey(revision);
    if (this.#prepared.size >= PREPARED_MAX) this.#prepared.delete(this.#prepared.keys().next().value!);
    this.#prepared.set(key, {});
    return { key, entry: JSON.stringify(entry), format, createdAt: log.createdAt };
  }

  async #collect({ key, revision, form }: CallRequests["collect"]): Promise<CallReplies["collect"]> {
    const { waits, host } = this.#runtime;
    const prepared = this.#prepared.get(key);
    if (prepared === undefined) return this.#collected.get(key)?.reply ?? { outcome: "unknown" };
    await waits.until(() => this.#hasSettled(revision, prepared.outcome), host.timeoutMs);
    const reply = this.#toReply(prepared.outcome ?? "unknown", form);
    if (this.#prepared.delete(key)) this.#keep(key, reply);
    return reply;
  }

  #keep(key: string, reply: CallReplies["collect"]): void {
    const characters = "value" in reply ? (reply.value?.length ?? 0) : 0;
    this.#collected.set(key, { reply, characters });
    this.#collectedCharacters += characters;
    for (const [oldest, kept] of this.#collected) {
      if (this.#collected.size <= PREPARED_MAX && this.#collectedCharacters <= COLLECTED_CHARACTERS_MAX) break;
      this.#collected.delete(oldest);
      this.#collectedCharacters -= kept.characters;
    }
  }

  #toReply(outcome: MachineOutcome | "overtaken" | "unknown", form: ValueForm): CallReplies["collect"] {
    if (typeof outcome === "string") return { outcome } as CallReplies["collect"];
    const { isError, value } = outcome;
    if (isError) {
      const thrown = Error.isError(value) ? undefined : bestEffort(() => encodeReply(value, form));
      return { outcome: "threw", error: toStoredError(value), value: thrown, engineError: wireOf(value) };
    }
    try {
      return { outcome: "returned", value: encodeReply(value, form) };
    } catch (error) {
      return this.#toReply({ isError: true, value: uncopyableResultError(error) }, form);
    }
  }

  #hasSettled(revision: Revision, outcome: MachineOutcome | "overtaken" | undefined): boolean {
    const { serving, settledRevision } = this.#follower;
    return (serving?.position.revision ?? 0) >= revision && (typeof outcome !== "object" || revision <= settledRevision);
  }
}

const wireOf = (error: unknown): ReturnType<typeof toWire> | undefined => (EngineError.is(error) ? toWire(error) : undefined);

/** Throws TypeError. */
function encodeReply(value: unknown, form: ValueForm): string | undefined {
  if (value === undefined) return undefined;
  return form === "json" ? formatAsJson(value, MACHINE_REPLY_BYTES_MAX) : encodeData(value, MACHINE_REPLY_BYTES_MAX);
}
