import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { failureOf } from "../../../../test/support/property-failure.ts";
import { ByteReader } from "../../../core/byte-reader.ts";
import { mapKey } from "../../../core/bytes.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import { apply, newMachine, restore, serialize } from "../../../core/kv/test/apply-helpers.ts";
import { bytesOf } from "../../../core/kv/test/model.ts";
import {
  readWebSessionBody,
  type ClearCommand,
  type WebSessionCommand,
  type PlainSessionCommand,
  type LabeledSessionCommand,
} from "../commands/web-session-command.ts";
import { isWebSessionLookup, type WebSessionLookup } from "./web-session-machine.ts";
import { EXPIRY_SLACK_MS } from "../../../core/kv/unversioned/expiring-entries.ts";
import { WEB_SESSION_BYTES_MAX } from "../limits.ts";
import { ENTRY_WRITTEN_BYTES_MAX } from "../../../core/kv/state/feature-machine.ts";
import { WEB_SESSION_COMMAND_SET } from "../commands/web-session-codecs.generated.ts";
import { WEB_SESSIONS } from "./web-session-records.ts";
import { propertyRuns } from "../../../../test/support/depth.ts";

const OWNERS = ["s/", "s/t/"];
const text = (...values: string[]): fc.Arbitrary<Uint8Array> => fc.constantFrom(...values).map(bytesOf);
const FIELDS = {
  id: text("", "a"),
  ttlMs: fc.constantFrom(0, 1_000, 1_000, 1_000, 9_000),
  expected: text("", "", "g"),
  generation: text("", "", "g"),
  cookie: text("", "c", "c", "cc"),
  data: text("", "d", "d", "dd"),
};
const plain: fc.Arbitrary<PlainSessionCommand | ClearCommand> = fc.record({
  kind: fc.constantFrom("touch", "touch", "touch", "destroy", "clear"),
  ...FIELDS,
});
const labeled: fc.Arbitrary<LabeledSessionCommand> = fc
  .record({
    kind: fc.constantFrom("add", "add", "add", "replace", "replace", "extend", "extend"),
    ...FIELDS,
    contents: fc.constantFrom("indexed", "indexed", "indexed", "empty", "unindexed"),
    user: text("", "u", "u", "ua"),
    expectedCookie: text("c"),
    wasEmpty: fc.boolean(),
  })
  .map((each) => (each.contents === "indexed" ? each : { ...each, user: bytesOf("") }));
const command: fc.Arbitrary<WebSessionCommand> = fc.oneof(
  { weight: 4, arbitrary: plain },
  { weight: 8, arbitrary: labeled },
  fc.record({ kind: fc.constant("destroyByUser"), user: text("u", "ua"), except: text("", "a", "g") }),
);
const step = fc.record({
  owner: fc.constantFrom(...OWNERS),
  command,
  afterMs: fc.constantFrom(0, 0, 1, 99, 100, 900, 2_500),
  isRestored: fc.nat(9).map((draw) => draw === 9),
});
const steps = fc.array(step, { maxLength: 60, size: "max" });

type Session = Readonly<Record<"generation" | "cookie" | "data", string>> & { readonly deadline: number };
/** `user` is undefined if the session is not indexed. */
type ModelSession = Session & { readonly user: string | undefined };

function runModel(sessions: Map<string, ModelSession>, next: WebSessionCommand, nowMs: number): string {
  if (next.kind === "destroyByUser") {
    const except = mapKey(next.except) || undefined;
    const ended = [...sessions].filter(
      ([id, { user, generation }]) => user === mapKey(next.user) && id !== except && generation !== except,
    );
    for (const [id] of ended) sessions.delete(id);
    return `destroyed ${ended.length}`;
  }
  const { kind, ttlMs } = next;
  const id = mapKey(next.id);
  const old = sessions.get(id);
  const saved = {
    generation: mapKey(next.generation),
    cookie: mapKey(next.cookie),
    data: mapKey(next.data),
    deadline: nowMs + ttlMs,
    user: "contents" in next && next.contents !== "unindexed" ? mapKey(next.user) : undefined,
  };
  if (kind === "clear") sessions.clear();
  else if (kind === "add") sessions.set(id, saved);
  else if (kind === "destroy") return sessions.delete(id) ? "done" : "missed";
  else if (old?.generation !== mapKey(next.expected)) return "missed";
  else if (kind === "replace") sessions.set(id, saved);
  else if (next.kind === "extend") {
    if (old.cookie !== mapKey(next.expectedCookie) || old.data !== saved.data) return "changed";
    sessions.set(id, { ...saved, generation: old.generation, user: old.user ?? saved.user });
  } else if (10 * Math.abs(saved.deadline - old.deadline) >= ttlMs)
    sessions.set(id, { ...old, cookie: saved.cookie, deadline: saved.deadline });
  return "done";
}

function run(machine: KvMachine, owner: string, packed: Uint8Array, nowMs: number): string | undefined {
  const results = apply(machine, (batch) => batch.packedRecord(WEB_SESSION_COMMAND_SET, bytesOf(owner), packed), nowMs, 2);
  assert.ok(results.next());
  if (results.rejection !== undefined) return undefined;
  const result = WEB_SESSION_COMMAND_SET.declarationOf(WEB_SESSION_COMMAND_SET.read(packed)!.kind).result(results)!;
  if ("destroyed" in result) return `destroyed ${result.destroyed}`;
  if ("outcome" in result) return result.outcome;
  return result.hasMore ? "more" : "done";
}

function read(machine: KvMachine, owner: string, query: Omit<WebSessionLookup, "kind">, nowMs: number): Map<string, Session> {
  const reader = new ByteReader().open(
    machine.features.webSessions.lookUp(bytesOf(owner), { kind: "webSessions", ...query }, nowMs),
  );
  const sessions = new Map<string, Session>();
  while (reader.hasMore) {
    const [id, deadline, { generation, cookie, data }] = [
      mapKey(reader.bytes()),
      nowMs + reader.f64(),
      readWebSessionBody(reader),
    ];
    if (deadline > nowMs)
      sessions.set(id, { generation: mapKey(generation), cookie: mapKey(cookie), data: mapKey(data), deadline });
  }
  return sessions;
}

/** One replica is restored from its snapshots, and the other never is. */
const agreesWithModel = (mutate: (command: WebSessionCommand) => WebSessionCommand = (same) => same) =>
  fc.property(steps, (sequence) => {
    const models = new Map(OWNERS.map((owner) => [owner, new Map<string, ModelSession>()]));
    const twin = newMachine();
    let machine = newMachine();
    let nowMs = 0;
    const expire = (): void =>
      models.forEach((model) => model.forEach(({ deadline }, id) => deadline <= nowMs && model.delete(id)));
    for (const { owner, command, afterMs, isRestored } of sequence) {
      if (isRestored) machine = restore(serialize(machine), machine.appliedIndex)!;
      nowMs += afterMs;
      expire();
      const outcome = runModel(models.get(owner)!, command, nowMs);
      for (const each of [machine, twin])
        assert.equal(run(each, owner, WEB_SESSION_COMMAND_SET.pack(mutate(command)), nowMs), outcome);
      expire();
      for (const [name, model] of models) {
        const all = new Map([...model].map(([id, { user: _user, ...session }]) => [id, session]));
        assert.deepEqual(read(machine, name, {}, nowMs), all);
        const { unversioned, features } = machine;
        const isScan = unversioned.countOf(features.webSessions.entries.listOf(bytesOf(name))) > 0;
        assert.ok(isScan || [...model.values()].every(({ user }) => user !== undefined));
        const ofUser = new Map([...all].filter(([id]) => isScan || model.get(id)!.user === "u"));
        assert.deepEqual(read(machine, name, { user: "u" }, nowMs), ofUser);
      }
      machine.maintain(3);
    }
    assert.deepEqual(serialize(machine), serialize(twin));
    apply(machine, () => {}, nowMs + 9_000 + 2 * EXPIRY_SLACK_MS);
    assert.deepEqual([machine.unversioned.bytes, machine.revision], [0, 1], "everything expires, and no revision is created");
  });

/**
 * @guarantee sessions
 *
 * A logout ends a web session on all replicas, for good.
 *
 * - Once a session store (docs/sessions.md) has acknowledged a logout, no replica finds the session, and
 *   no save or touch of a request that had loaded it restores it.
 * - A read that begins after a save was acknowledged reflects it. A replica reads sessions from its own memory,
 *   under a lease.
 * - So does a read on the same client that begins while the save is pending. A save that repeats another
 *   request's change is acknowledged only once every replica sees that.
 * - A save or logout waits for the other replicas for at most half a second. Besides writes to caches, only
 *   changes to users and roles do so too.
 * - A session never outlasts its TTL. Touches write at most once per tenth of it. Sessions create no revision.
 *
 * Exceptions:
 *
 * - A read can be stale if clock rates differ by more than 10%, or if a wall clock is set back while its machine
 *   is suspended. A store with `consistency: "linearizable"` relies on no clock.
 * - Until a save or logout is acknowledged, replicas may disagree about it. After a failure with
 *   `mayHaveApplied`, that can last half a second.
 */
test("web sessions agree with a model, through snapshots, and leave nothing behind", async () => {
  await fc.assert(agreesWithModel(), propertyRuns(50));
});

for (const [from, to] of [
  ["replace", "add"],
  ["replace", "touch"],
  ["extend", "replace"],
  ["add", "replace"],
] as const) {
  test(`the model rejects a store that treats "${from}" as "${to}"`, async () => {
    const mutant = agreesWithModel((each) => (each.kind === from ? ({ ...each, kind: to } as WebSessionCommand) : each));
    assert.ok((await failureOf(mutant, { seed: 1, endOnFailure: true }))?.cause instanceof assert.AssertionError);
  });
}

test("the model rejects a store that ignores which session to spare", async () => {
  const mutant = agreesWithModel((each) => (each.kind === "destroyByUser" ? { ...each, except: bytesOf("") } : each));
  assert.ok((await failureOf(mutant, { seed: 1, endOnFailure: true }))?.cause instanceof assert.AssertionError);
});

test("an entry of touches copies a bounded number of bytes", async () => {
  const machine = newMachine();
  const large = {
    ...(await fc.sample(labeled, { numRuns: 1 }))[0]!,
    expected: bytesOf("g"),
    generation: bytesOf("g"),
    ttlMs: 1_000,
  };
  run(machine, "s/", WEB_SESSION_COMMAND_SET.pack({ ...large, kind: "add", data: new Uint8Array(WEB_SESSION_BYTES_MAX) }), 0);
  apply(machine, (batch) => {
    for (let at = 0; at < 600; at++)
      batch.record(WEB_SESSION_COMMAND_SET, bytesOf("s/"), { ...large, kind: "touch", ttlMs: 2_000 << (at % 2) });
  });
  const share = machine.unversioned.writtenBytes / ENTRY_WRITTEN_BYTES_MAX;
  assert.ok(share > 0.9 && share < 1.1, String(share));
});

test("damaged commands, records and queries are rejected or harmless", async () => {
  const damage = fc.tuple(fc.nat(), fc.constantFrom(0, 1, 4, 0x40, 0x7f, 0xff));
  const commands = fc.array(fc.tuple(command, damage), { maxLength: 20, size: "max" });
  const property = fc.property(commands, damage, (sequence, [offset, byte]) => {
    const machine = newMachine();
    const runAll = (on: KvMachine, fromMs: number): void => {
      for (const [at, [original, [position, value]]] of sequence.entries()) {
        const bytes = WEB_SESSION_COMMAND_SET.pack(original).slice();
        bytes[position % bytes.length] = value;
        run(on, "s/", bytes, fromMs + at * 300);
        read(on, "s/", { user: "u" }, fromMs + at * 300);
      }
    };
    runAll(machine, 0);
    const stream = serialize(machine);
    assert.ok(restore(stream, machine.appliedIndex));
    const list = machine.features.webSessions.entries.listOf(bytesOf("s/"));
    const ref = list && machine.unversioned.seek(list + (sequence.length % WEB_SESSIONS.lists));
    if (ref === 0) return;
    const value = machine.unversioned.value(ref);
    stream[Buffer.from(stream).indexOf(value) + (offset % value.length)] = byte;
    const restored = restore(stream, machine.appliedIndex);
    if (restored !== undefined) runAll(restored, machine.clockMs);
  });
  await fc.assert(property, propertyRuns(100));
  const field = fc.oneof(
    fc.jsonValue(),
    fc.string({ unit: "binary" }),
    fc.array(fc.string({ unit: "binary" })),
    fc.constant(undefined),
  );
  const machine = newMachine();
  const queries = fc.record({ kind: fc.constant("webSessions"), from: field, user: field });
  await fc.assert(
    fc.property(
      queries,
      (query: object) => !isWebSessionLookup(query) || machine.features.webSessions.lookUp(bytesOf("s/"), query, 0).length === 0,
    ),
  );
});
