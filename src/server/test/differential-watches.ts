/**
 * A watch stream on one side of a differential test. It collects events in a form that is
 * independent of how a server batches them into responses. After a server restart, it recreates the
 * watches where they left off, as clients do.
 */
import { messageToJson } from "../../wire/codec/json-codec.ts";
import type { ProtoMessage, MessageInit } from "../../wire/schema/messages.ts";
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

interface EventGroup {
  readonly kind: "events";
  readonly revision: number;
  readonly events: unknown[];
}

/** The events of one revision, or a response without events. */
export type WatchDelivery = EventGroup | { readonly kind: "control"; readonly response: unknown };

/** A watch stream, reopened when its member restarts. */
export class Stream {
  /** The member that the stream is connected to. */
  readonly member: number;
  /** What each watch has received, by ID and in arrival order. */
  readonly received: Map<string, WatchDelivery[]> = new Map();
  /** IDs of the created watches, in response order. */
  readonly createdIds: string[] = [];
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
  #pendingCreates: boolean[] = [];
  #call: ClientCall<MessageInit<"etcdserverpb.WatchRequest">, WatchResponse> | undefined;
  #lastFragment: WatchResponse | undefined;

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
    this.#pendingCreates = [];
    this.#lastFragment = undefined;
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
    const resumed = [...this.live].toSorted(([a], [b]) => (a < b ? -1 : 1));
    this.live.clear();
    for (const [id, request] of resumed) {
      if (id === SENTINEL_ID) continue;
      this.create({ ...request, watch_id: id, start_revision: this.#resumeRevision(id, request, revision) }, true);
      this.live.set(id, request);
    }
  }

  /**
   * Returns the revision at which a watch resumes. Some watches know their progress, like clients
   * that receive progress notifications, and others know only their last event.
   */
  #resumeRevision(id: string, { start_revision: start = 0 }: CreateRequest, revision: number): number {
    const last = this.received.get(id)?.findLast((record) => record.kind === "events")?.revision;
    const knowsProgress = last === undefined || Number.parseInt(id.at(-1)!, 16) % 2 === 0;
    return Math.max(start as number, (knowsProgress ? revision : last) + 1);
  }

  /** Closes the stream when its member stops or the comparison ends. */
  close(): void {
    const call = this.#call;
    this.#call = undefined;
    call?.cancel();
  }

  /** `isSettled` is whether both servers respond with the same revision. */
  create(request: CreateRequest, isSettled: boolean): void {
    this.#pendingCreates.push(isSettled);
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
    const received = this.received.get(id) ?? [];
    this.received.set(id, received);
    const revision = response.header?.revision ?? -1;
    const { created, canceled, compact_revision, cancel_reason } = response;
    if (created) {
      const isSettled = this.#pendingCreates.shift() ?? true;
      this.createdIds.push(id);
      received.push({
        kind: "control",
        response: { created, canceled, compact_revision, cancel_reason, ...(isSettled ? { revision } : {}) },
      });
    } else if (canceled) {
      received.push({ kind: "control", response: { canceled, compact_revision, cancel_reason, revision } });
      this.live.delete(id);
      this.cancels++;
      if (compact_revision > 0) this.compactions++;
    } else if (id === NO_WATCH) {
      received.push({ kind: "control", response: { progress: revision } });
      this.progresses++;
    }
    for (const event of response.events) {
      const eventRevision = event.kv!.mod_revision;
      if (revision < eventRevision)
        this.faults.push(`response at revision ${revision} contains an event at revision ${eventRevision}`);
      const last = received.at(-1);
      let group: EventGroup;
      if (last?.kind === "events" && last.revision === eventRevision) {
        group = last;
        if (this.#isStrict && event === response.events[0] && this.#lastFragment?.watch_id !== id)
          this.faults.push(`revision ${eventRevision} in two responses to ${id}`);
      } else {
        if (last?.kind === "events" && last.revision > eventRevision)
          this.faults.push(`revision ${eventRevision} arrived after ${last.revision}`);
        group = { kind: "events", revision: eventRevision, events: [] };
        received.push(group);
      }
      group.events.push(comparable(messageToJson("mvccpb.Event", event)));
      if (id === SENTINEL_ID) this.sentinel = eventRevision;
    }
    this.#lastFragment = response.fragment ? response : undefined;
  }

  /** Must be called once the watch with this ID has been created. */
  onCreated(id: string, request: CreateRequest): void {
    if (id !== NO_WATCH) this.live.set(id, request);
  }
}
