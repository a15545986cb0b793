/**
 * A watch stream on one side of a differential test. It collects events in a form that is
 * independent of how a server batches them into responses. After a server restart, it recreates the
 * watches where they left off, as clients do.
 */
import { messageToJson } from "../../api/codec/json-codec.ts";
import type { ProtoMessage, MessageInit } from "../../api/schema/messages.ts";
import { RpcError, GrpcStatus, type ClientCall } from "../../rpc/index.ts";
import { bytes, comparable, type WireClient } from "./wire.ts";
import { listenTo } from "../../rpc/test/streams.ts";

type WatchResponse = ProtoMessage<"etcdserverpb.WatchResponse">;
/** The request that creates a watch. */
export type CreateRequest = MessageInit<"etcdserverpb.WatchCreateRequest">;

/** The key whose event shows that a stream has sent everything before it. */
export const SENTINEL: Uint8Array = bytes("~sentinel");
const SENTINEL_ID = "0000000000007777";
/** The ID in responses that belong to no watch. */
const NO_WATCH = "ffffffffffffffff";

interface Group {
  readonly kind: "events";
  readonly revision: number;
  readonly events: unknown[];
}

/** The events of one revision, or a response without events. */
export type Told = Group | { readonly kind: "control"; readonly what: unknown };

/** A watch stream, reopened when its member restarts. */
export class Stream {
  /** The member that the stream is connected to. */
  readonly member: number;
  /** What each watch has received, by ID and in arrival order. */
  readonly told: Map<string, Told[]> = new Map();
  /** IDs of the created watches, in response order. */
  readonly answers: string[] = [];
  /** The live watches and the requests that created them. */
  readonly live: Map<string, CreateRequest> = new Map();
  cancels = 0;
  /** Number of watches canceled by compaction since the stream was opened. */
  compactions = 0;
  progresses = 0;
  sentinel = 0;
  /** Violations that are not allowed on any stream, regardless of what the other server does. */
  readonly faults: string[] = [];
  readonly #isStrict: boolean;
  /** For each pending request, whether both servers must respond with the same revision. */
  #asked: boolean[] = [];
  #call: ClientCall<MessageInit<"etcdserverpb.WatchRequest">, WatchResponse> | undefined;
  #open: WatchResponse | undefined;

  constructor(member: number, isStrict: boolean) {
    this.member = member;
    this.#isStrict = isStrict;
  }

  get isOpen(): boolean {
    return this.#call !== undefined;
  }

  /**
   * Opens the stream with a sentinel watch and all earlier watches, which resume after `revision`
   * or after their last event.
   */
  open(client: WireClient, revision: number): void {
    const call = client.stream("etcdserverpb.Watch", "Watch");
    this.#call = call;
    this.compactions = 0;
    this.#asked = [];
    this.#open = undefined;
    listenTo(call, {
      onMessage: (response) => {
        if (this.#call === call) this.#onResponse(response);
      },
      onEnd: (error) => {
        if (this.#call === call && error !== undefined && !(RpcError.is(error) && error.code === GrpcStatus.CANCELLED))
          this.faults.push(`stream ended unexpectedly: ${String(error)}`);
      },
    });
    this.create({ key: SENTINEL, watch_id: SENTINEL_ID, filters: [1], start_revision: revision === 0 ? 0 : revision + 1 }, true);
    // Create the watch with the first ID first. A client cannot request that ID, but the server
    // assigns it to the first watch.
    const again = [...this.live].toSorted(([one], [other]) => (one < other ? -1 : 1));
    this.live.clear();
    for (const [id, request] of again) {
      if (id === SENTINEL_ID) continue;
      this.create({ ...request, watch_id: id, start_revision: this.#resumesAt(id, request, revision) }, true);
      this.live.set(id, request);
    }
  }

  /**
   * Returns the revision at which a watch resumes. Some watches know their progress, like clients
   * that receive progress notifications, and others know only their last event.
   */
  #resumesAt(id: string, { start_revision: start = 0 }: CreateRequest, revision: number): number {
    const last = this.told.get(id)?.findLast((one) => one.kind === "events")?.revision;
    const knows = last === undefined || Number.parseInt(id.at(-1)!, 16) % 2 === 0;
    return Math.max(start as number, (knows ? revision : last) + 1);
  }

  /** Closes the stream when its member stops or the comparison ends. */
  close(): void {
    const call = this.#call;
    this.#call = undefined;
    call?.cancel();
  }

  /** `isCertain` is whether both servers respond with the same revision. */
  create(request: CreateRequest, isCertain: boolean): void {
    this.#asked.push(isCertain);
    this.#call!.send({ create_request: request });
  }

  cancel(watchId: string): void {
    this.#call!.send({ cancel_request: { watch_id: watchId } });
  }

  requestProgress(): void {
    this.#call!.send({ progress_request: {} });
  }

  hasFutureWatch(revision: number): boolean {
    return [...this.live.values()].some(({ start_revision: start }) => ((start as number | undefined) ?? 0) > revision);
  }

  #onResponse(response: WatchResponse): void {
    const id = response.watch_id;
    const told = this.told.get(id) ?? [];
    this.told.set(id, told);
    const revision = response.header?.revision ?? -1;
    const { created, canceled, compact_revision, cancel_reason } = response;
    if (created) {
      const isCertain = this.#asked.shift() ?? true;
      this.answers.push(id);
      told.push({
        kind: "control",
        what: { created, canceled, compact_revision, cancel_reason, ...(isCertain ? { revision } : {}) },
      });
    } else if (canceled) {
      told.push({ kind: "control", what: { canceled, compact_revision, cancel_reason, revision } });
      this.live.delete(id);
      this.cancels++;
      if (compact_revision > 0) this.compactions++;
    } else if (id === NO_WATCH) {
      told.push({ kind: "control", what: { progress: revision } });
      this.progresses++;
    }
    for (const event of response.events) {
      const at = event.kv!.mod_revision;
      if (revision < at) this.faults.push(`response at revision ${revision} contains an event at revision ${at}`);
      const last = told.at(-1);
      let group: Group;
      if (last?.kind === "events" && last.revision === at) {
        group = last;
        if (this.#isStrict && event === response.events[0] && this.#open?.watch_id !== id)
          this.faults.push(`revision ${at} in two responses to ${id}`);
      } else {
        if (last?.kind === "events" && last.revision > at) this.faults.push(`revision ${at} arrived after ${last.revision}`);
        group = { kind: "events", revision: at, events: [] };
        told.push(group);
      }
      group.events.push(comparable(messageToJson("mvccpb.Event", event)));
      if (id === SENTINEL_ID) this.sentinel = at;
    }
    this.#open = response.fragment ? response : undefined;
  }

  /** Must be called once the watch with this ID has been created. */
  onCreated(id: string, request: CreateRequest): void {
    if (id !== NO_WATCH) this.live.set(id, request);
  }
}
