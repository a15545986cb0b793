import assert from "node:assert/strict";
import { test } from "node:test";
import { Attachments, type Attachment } from "./attachments.ts";
import type { FromNode, NodeStatus, ToNode } from "../../protocol/messages.ts";
import { CALL_IDS_PER_THREAD } from "../../protocol/call-ids.ts";

const OPENED = { kind: "opened", status: {} as NodeStatus, shared: undefined } as const;
const STATUS: FromNode = { kind: "status", status: {} as NodeStatus };

interface RecordingPort {
  readonly messages: FromNode[];
  readonly transferred: ArrayBufferLike[];
  isClosed: boolean;
}

/** Creates attachments with a node and ports that record the messages they receive. */
function create(): {
  readonly attachments: Attachments;
  readonly requests: ToNode[];
  readonly first: RecordingPort;
  readonly attach: () => {
    readonly port: RecordingPort;
    readonly attachment: Attachment | undefined;
    readonly firstCall: number;
  };
} {
  const requests: ToNode[] = [];
  const posts: number[] = [];
  const createPort = (port: RecordingPort): ConstructorParameters<typeof Attachments>[0]["hostPort"] => ({
    post: (messages, threadNumber, transferTo) => {
      posts.push(threadNumber);
      port.messages.push(...messages);
      for (const message of messages) {
        if (message.kind !== "watchUpdate") continue;
        assert.ok(!first.transferred.includes(message.bytes.buffer), "this buffer was already transferred to another thread");
        if (transferTo.get(message.bytes.buffer) === threadNumber) port.transferred.push(message.bytes.buffer);
      }
    },
    close: () => {
      port.isClosed = true;
    },
  });
  const first: RecordingPort = { messages: [], transferred: [], isClosed: false };
  const attachments = new Attachments({ hostPort: createPort(first), receive: (messages) => void requests.push(...messages) });
  return {
    attachments,
    requests,
    first,
    attach: () => {
      const port: RecordingPort = { messages: [], transferred: [], isClosed: false };
      const attachment = attachments.attach(createPort(port));
      const request = requests.at(-1);
      const firstCall = request?.kind === "attach" ? request.call : 0;
      if (attachment !== undefined) attachments.deliver([STATUS, { ...OPENED, firstCall }]);
      return { port, attachment, firstCall };
    },
  };
}

function watched(call: number, bytes = new Uint8Array(8)): FromNode & { readonly kind: "watchUpdate" } {
  return {
    kind: "watchUpdate",
    call,
    type: "events",
    revision: 2,
    bytes,
    count: 1,
    reason: undefined,
    compactRevision: 1,
    more: false,
  };
}

const watchedIds = (port: RecordingPort): number[] =>
  port.messages.flatMap((message) => (message.kind === "watchUpdate" ? [message.call] : []));

test("a response goes to the requesting thread, and a status to every thread that has already received one", () => {
  const { attachments, first, attach } = create();
  const one = attach();
  const two = attach();
  assert.deepEqual(
    one.port.messages.map(({ kind }) => kind),
    ["opened", "status"],
  );
  assert.deepEqual(
    two.port.messages.map(({ kind }) => kind),
    ["opened"],
  );
  assert.ok(one.firstCall > CALL_IDS_PER_THREAD && two.firstCall > 2 * CALL_IDS_PER_THREAD);
  attachments.deliver([
    { kind: "leaderMoved", call: 7 },
    { kind: "leaderMoved", call: one.firstCall + 7 },
    { kind: "watchCreated", call: two.firstCall + 1, revision: 1 },
    { kind: "log", level: "info", message: "m", fields: {} },
    STATUS,
  ]);
  assert.deepEqual(
    first.messages.slice(-3).map(({ kind }) => kind),
    ["leaderMoved", "log", "status"],
  );
  assert.deepEqual(
    one.port.messages.slice(2).map(({ kind }) => kind),
    ["leaderMoved", "status"],
  );
  assert.deepEqual(
    two.port.messages.slice(1).map(({ kind }) => kind),
    ["watchCreated", "status"],
  );
});

test("each thread gets the events for its own watches, and the bytes are transferred to the last thread", () => {
  const { attachments, first, attach } = create();
  const exited = attach();
  const two = attach();
  // The lower number attaches later. The thread that takes a buffer must still be notified last.
  exited.attachment!.receive([{ kind: "close", timeoutMs: 0 }]);
  const one = attach();
  assert.ok(one.firstCall < two.firstCall);
  const ids = [...Array.from({ length: 20 }, (_, i) => i + 1), one.firstCall + 1, two.firstCall + 1, two.firstCall + 2];
  const bytes = new Uint8Array(64);
  for (const list of [ids, ids.slice(18)]) {
    attachments.deliver([...list.map((id) => watched(id, bytes)), ...list.map((id) => watched(id, bytes.subarray(8)))]);
    assert.deepEqual(
      [...watchedIds(first), ...watchedIds(one.port), ...watchedIds(two.port)].toSorted(),
      [...list, ...list].toSorted(),
    );
    assert.deepEqual([first.transferred, one.port.transferred], [[], []]);
    assert.ok(two.port.transferred.includes(bytes.buffer));
    for (const port of [first, one.port, two.port]) port.messages.length = 0;
  }
});

/** @guarantee etcd-clients */
test("a thread's in-flight work is canceled when it exits, and never reaches the next thread with its number", () => {
  const { attachments, requests, attach } = create();
  const { port, attachment, firstCall } = attach();
  const id = (n: number): number => firstCall + n;
  const range = {
    kind: "range",
    request: {} as never,
    maxBytes: 0,
    consistency: "eventual",
    minRevision: 0,
    pinned: 0,
    timeoutMs: 1,
  } as const;
  const watch = {
    kind: "watch",
    interval: {} as never,
    fromRevision: 1,
    initial: false,
    prevKv: false,
    only: undefined,
  } as const;
  attachment!.receive([
    { kind: "inspect", call: id(1), timeoutMs: 1 },
    { kind: "inspect", call: id(2), timeoutMs: 1 },
    { ...range, call: id(3), pin: true },
    { ...watch, call: id(4), ifCompacted: "throw", progressMs: 0, creditBytes: 1 },
    { ...watch, call: id(5), ifCompacted: "throw", progressMs: 0, creditBytes: 1 },
    { ...watch, call: id(6), ifCompacted: "throw", progressMs: 0, creditBytes: 1 },
    { kind: "snapshot", call: id(7), snapshot: 0, timeoutMs: 1 },
    { kind: "snapshot", call: id(8), snapshot: id(7), timeoutMs: 1 },
    {
      kind: "keepAlive",
      call: id(9),
      lease: "",
      ttlMs: 1,
      sentAt: 0,
      maxAppLagMs: 1,
      slot: undefined as never,
      pulse: undefined as never,
    },
  ]);
  attachments.deliver([
    { kind: "inspect", call: id(1), inspection: {} as never },
    { kind: "range", call: id(3), kvs: new Uint8Array(0), returned: 0, count: 0, more: false, revision: 1 },
    { ...watched(id(5)), type: "ended" },
    { kind: "snapshot", call: id(7), description: undefined, bytes: new Uint8Array(0), last: false },
  ]);
  attachment!.receive([{ kind: "cancel", call: id(6) }]);
  requests.length = 0;
  attachment!.receive([
    { kind: "cancel", call: id(2) },
    { kind: "close", timeoutMs: 1 },
    { kind: "inspect", call: id(10), timeoutMs: 1 },
  ]);
  assert.deepEqual(requests, [
    { kind: "cancel", call: id(2) },
    { kind: "cancel", call: id(3) },
    { kind: "cancel", call: id(4) },
    { kind: "cancel", call: id(7) },
    { kind: "cancel", call: id(8) },
    { kind: "cancel", call: id(9) },
    { kind: "consumed", reader: firstCall, bytes: Number.POSITIVE_INFINITY },
  ]);
  assert.equal(port.messages.at(-1)?.kind, "closed");
  assert.ok(port.isClosed);
  assert.equal(attachments.count, 0);
  const next = attach();
  assert.ok(next.firstCall > id(9) && next.firstCall < 2 * CALL_IDS_PER_THREAD);
  // The thread's own exit closes the port again, which is a no-op.
  attachment!.detach();
  assert.equal(attachments.count, 1);
});

test("a thread is notified when the node rejects it or stops, and then its port closes", () => {
  const { attachments, requests, attach } = create();
  const open = attach();
  const port: RecordingPort = { messages: [], transferred: [], isClosed: false };
  attachments.attach({ post: (messages) => void port.messages.push(...messages), close: () => void (port.isClosed = true) });
  const { call } = requests.at(-1) as ToNode & { readonly kind: "attach" };
  const error = { code: "CLOSED", message: "closed" } as never;
  attachments.deliver([{ kind: "failed", call, error }, STATUS]);
  assert.deepEqual(port.messages, [{ kind: "openFailed", error }]);
  assert.ok(port.isClosed);
  attachments.deliver([{ kind: "closed" }]);
  assert.equal(open.port.messages.at(-1)?.kind, "closed");
  assert.ok(open.port.isClosed);
  assert.equal(attachments.count, 0);
});
