/**
 * Tests RaftNode inline and in a worker thread: its responses, and how it handles a misbehaving
 * state machine.
 */
import assert from "node:assert/strict";
import { join } from "node:path";
import { describe, test } from "node:test";
import { EngineError } from "../../errors.ts";
import {
  RecordingMachine,
  type RecordingResult,
  type RecordingMachineOptions,
} from "../../node/user-machine/test/recording-machine.ts";
import { openEngine } from "../open-engine.ts";
import { openRaftNode } from "./open-raft-node.ts";
import type { RaftNode } from "./raft-node.ts";
import type { LogRecord } from "../../client/settings.ts";
import { compiledUrl } from "../../../test/support/paths.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { OPAQUE_RESULTS_BYTES_MAX } from "../../node/limits.ts";
import { Engine } from "../../index.ts";

const directory = temporaryDirectory();

const module = compiledUrl("src/node/user-machine/test/recording-machine.ts");
const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const text = (data: Uint8Array): string => new TextDecoder().decode(data);
const parseResult = ({ result }: { readonly result: Uint8Array }): RecordingResult => JSON.parse(text(result)) as RecordingResult;

let directories = 0;
const newDirectory = (): string => join(directory, String(directories++));

interface Shared {
  readonly dataDir: string;
  readonly log?: (record: LogRecord) => void;
}

const modes: Record<string, (shared: Shared, options?: RecordingMachineOptions) => Promise<RaftNode>> = {
  "in its own thread": (shared, options) => openRaftNode({ ...shared, stateMachine: { module, options } }),
  "in this thread, by module": (shared, options) =>
    openRaftNode({ ...shared, thread: "inline", stateMachine: { module, options } }),
  "in this thread, by function": (shared, options) =>
    openRaftNode({ ...shared, thread: "inline", stateMachine: () => new RecordingMachine(options) }),
};

for (const [mode, open] of Object.entries(modes)) {
  describe(`a node with a user state machine ${mode}`, () => {
    test("a node responds to each command, reads at every consistency level, and has all commands after reopening", async () => {
      const dataDir = newDirectory();
      const node = await open({ dataDir });
      const results = await Promise.all(["a", "b", "c"].map((item) => node.propose(bytes(item))));
      assert.deepEqual(
        results.map((result) => parseResult(result).count),
        [1, 2, 3],
      );
      for (const { index, result } of results) assert.equal(parseResult({ result }).index, index);
      for (const consistency of ["linearizable", "lease", "eventual"] as const)
        assert.equal(text(await node.read(bytes("count"), { consistency })), "3");
      assert.equal(node.state.kind, "ready");
      assert.ok(node.isLeader());
      assert.equal((await node.waitReady()).id, node.memberId);
      assert.equal((await node.listMembers()).members.length, 1);
      await node.close();
      const reopened = await open({ dataDir });
      assert.deepEqual(JSON.parse(text(await reopened.read(bytes("all")))), ["a", "b", "c"]);
      const later = parseResult(await reopened.propose(bytes("d")));
      assert.equal(later.count, 4);
      await reopened.close();
      await assert.rejects(reopened.propose(bytes("e")), { code: "CLOSED", mayHaveApplied: false });
    });

    test("concurrent proposals are answered in call order", async () => {
      const node = await open({ dataDir: "memory:" });
      const proposed = Array.from({ length: 3_000 }, (_, i) => node.propose(bytes(`command ${i}`)));
      const counts = (await Promise.all(proposed)).map((result) => parseResult(result).count);
      assert.deepEqual(
        counts,
        counts.map((_, i) => i + 1),
      );
      const read = await Promise.all(Array.from({ length: 500 }, () => node.read(bytes("count"))));
      assert.deepEqual(new Set(read.map(text)), new Set(["3000"]));
      await node.close();
    });

    test("a query for which the state machine throws or returns no bytes rejects only its own call", async () => {
      const node = await open({ dataDir: "memory:" });
      const [thrown, nonBytes, valid] = await Promise.allSettled(
        ["throw", "text", "count"].map((item) => node.read(bytes(item))),
      );
      assert.ok(thrown?.status === "rejected" && EngineError.is(thrown.reason, "INVALID_ARGUMENT"));
      assert.match(thrown.reason.message, /state machine threw an error: Error: no such query/);
      assert.ok(nonBytes?.status === "rejected" && EngineError.is(nonBytes.reason, "INVALID_ARGUMENT"));
      assert.ok(valid?.status === "fulfilled" && text(valid.value) === "0");
      assert.equal(node.state.kind, "ready");
      await node.close();
    });

    for (const [command, invariant] of [
      ["throw", /the state machine .* must apply entry \d+ without throwing/],
      ["answer too little", /the state machine .* must return bytes for each command of entry \d+/],
      ["answer text", /the state machine .* must return bytes for each command of entry \d+/],
      ["answer later", /the state machine .* must return bytes for each command of entry \d+/],
    ] as const) {
      test(`a state machine that violates its contract stops its node but not the process: ${command}`, async () => {
        const logged: LogRecord[] = [];
        const node = await open({ dataDir: "memory:", log: (record) => logged.push(record) });
        await node.propose(bytes("before"));
        await assert.rejects(node.propose(bytes(command)), { code: "UNAVAILABLE", mayHaveApplied: true });
        const { state } = node;
        assert.ok(state.kind === "failed" && EngineError.is(state.error, "INTERNAL"));
        assert.match(state.error.details.invariant, invariant);
        assert.equal(node.health().live, false);
        await assert.rejects(node.read(bytes("count")), { code: "UNAVAILABLE", mayHaveApplied: false });
        if (command === "throw") assert.ok(logged.some(({ fields }) => String(fields["stack"]).includes("told to throw")));
        await node.close();
        assert.equal(node.state.kind, "closed");
      });
    }

    test("a slow state machine that stalls its node is logged", async () => {
      const logged: LogRecord[] = [];
      const node = await open({ dataDir: "memory:", log: (record) => logged.push(record) });
      await node.propose(bytes("spin 120"));
      const warning = logged.find(({ message }) => message === "slow state machine call blocked the node");
      assert.equal(warning?.level, "warn");
      assert.equal(warning?.fields["call"], "apply");
      await node.close();
    });
  });
}

test("options, commands and queries are validated before anything is sent", async () => {
  const dataDir = "memory:";
  const invalid = (argument: string): object => ({ code: "INVALID_ARGUMENT", details: { argument } });
  const isInvalid = (argument: string) => (error: unknown) => {
    assert.ok(EngineError.is(error, "INVALID_ARGUMENT"), String(error));
    assert.equal(error.details.argument, argument);
    return true;
  };
  assert.ok(invalid("x"));
  await assert.rejects(openRaftNode({ dataDir } as never), isInvalid("stateMachine"));
  await assert.rejects(openRaftNode({ dataDir, stateMachine: () => new RecordingMachine() } as never), isInvalid("stateMachine"));
  await assert.rejects(openRaftNode({ dataDir, stateMachine: { module: "./relative.js" } }), isInvalid("stateMachine.module"));
  await assert.rejects(openRaftNode({ dataDir, stateMachine: { module, options: () => {} } }), isInvalid("stateMachine.options"));
  await assert.rejects(
    openRaftNode({ dataDir, stateMachine: { module }, limits: { maxWatches: 1 } } as never),
    isInvalid("limits"),
  );
  for (const thread of ["worker", "inline"] as const) {
    const missing = { module: new URL("./nothing-there.js", import.meta.url) };
    await assert.rejects(openRaftNode({ dataDir, thread, stateMachine: missing }), isInvalid("stateMachine"));
    const noMachine = { module: new URL("data:text/javascript,export default () => ({ apply() {} })") };
    await assert.rejects(openRaftNode({ dataDir, thread, stateMachine: noMachine }), isInvalid("stateMachine"));
    const throwing = { module: new URL("data:text/javascript,export default () => { throw new Error('not today') }") };
    await assert.rejects(openRaftNode({ dataDir, thread, stateMachine: throwing }), /not today/);
    const noFunction = { module: new URL("data:text/javascript,export default 1") };
    await assert.rejects(openRaftNode({ dataDir, thread, stateMachine: noFunction }), /default export of .* is not a function/);
  }
  const node = await openRaftNode({
    dataDir,
    thread: "inline",
    stateMachine: () => new RecordingMachine(),
    limits: { maxRequestBytes: 1_024 },
  });
  await assert.rejects(node.propose("text" as never), isInvalid("command"));
  await assert.rejects(node.propose(new Uint8Array(1_025)), isInvalid("command"));
  await assert.rejects(node.read("text" as never), isInvalid("query"));
  await assert.rejects(node.read(bytes("count"), { consistency: "strong" as never }), isInvalid("consistency"));
  await assert.rejects(node.read(bytes("count"), { revision: 1 } as never), isInvalid("options"));
  assert.equal(parseResult(await node.propose(new Uint8Array(1_024))).count, 1);
  assert.equal(parseResult(await node.propose(new Uint8Array(0))).count, 2);
  await node.close();
});

test("a command aborted after it was sent reports that it may have been applied", async () => {
  const node = await openRaftNode({ dataDir: "memory:", thread: "inline", stateMachine: () => new RecordingMachine() });
  await node.waitReady();
  const controller = new AbortController();
  const call = node.propose(bytes("a"), { signal: controller.signal });
  controller.abort();
  await assert.rejects(call, { code: "ABORTED", mayHaveApplied: true });
  await assert.rejects(node.read(bytes("count"), { signal: AbortSignal.abort() }), { code: "ABORTED", mayHaveApplied: false });
  await node.close();
});

test("a key-value directory cannot be opened with a user state machine, and vice versa", async () => {
  const machine = newDirectory();
  const data = newDirectory();
  const stateMachine = { module };
  const node = await openRaftNode({ dataDir: machine, stateMachine });
  await node.close();
  await assert.rejects(openEngine({ dataDir: machine }), {
    code: "INCOMPATIBLE",
    message: /\(d-engine.raft\): open it with that API/,
  });
  const engine = await openEngine({ dataDir: data });
  await engine.close();
  await assert.rejects(openRaftNode({ dataDir: data, stateMachine }), {
    code: "INCOMPATIBLE",
    message: /\(Engine.open\): open it with that API/,
  });
  await (await openEngine({ dataDir: data })).close();
  await (await openRaftNode({ dataDir: machine, stateMachine })).close();
});

test("a state machine's close is called once, when its node closes", async () => {
  const machine = new RecordingMachine();
  const node = await openRaftNode({ dataDir: "memory:", thread: "inline", stateMachine: () => machine });
  await Promise.all([node.close(), node.close()]);
  assert.equal(machine.closeCount, 1);
});

test("a state machine whose close hangs does not prevent its node from closing", async () => {
  const machine = new RecordingMachine();
  const hanging = Object.assign(machine, { close: () => new Promise<void>(() => {}) });
  const node = await openRaftNode({
    dataDir: newDirectory(),
    thread: "inline",
    stateMachine: () => hanging,
    closeTimeoutMs: 500,
  });
  await node.close();
  assert.equal(node.state.kind, "closed");
});

test("an oversized result is omitted, and the error says whether a command was applied", async (context) => {
  const oversized = new Uint8Array(OPAQUE_RESULTS_BYTES_MAX + 1);
  const stateMachine = (): RecordingMachine =>
    Object.assign(new RecordingMachine(), { apply: () => [oversized], read: () => oversized });
  const node = await openRaftNode({ dataDir: "memory:", thread: "inline", stateMachine });
  context.after(() => node.close());
  await assert.rejects(node.propose(bytes("a")), { code: "OVERLOADED", mayHaveApplied: true });
  await assert.rejects(node.read(bytes("a")), { code: "OVERLOADED", mayHaveApplied: false });
});

test("queries that queue behind slow ones time out or are aborted, and the node keeps serving", async (context) => {
  const node = await openRaftNode({ dataDir: "memory:", thread: "inline", stateMachine: () => new RecordingMachine() });
  context.after(() => node.close());
  await node.propose(bytes("a"));
  const controller = new AbortController();
  const slow = Array.from({ length: 10 }, () => node.read(bytes("spin 10")));
  const aborted = assert.rejects(node.read(bytes("count"), { signal: controller.signal }), { code: "ABORTED" });
  await assert.rejects(node.read(bytes("count"), { timeoutMs: 10 }), { code: "TIMEOUT" });
  controller.abort();
  await Promise.all([...slow, aborted]);
  assert.equal(text(await node.read(bytes("count"))), "1");
});

test("disaster recovery rejects the directory of a custom state machine", async () => {
  const dataDir = newDirectory();
  const node = await openRaftNode({ dataDir, thread: "inline", stateMachine: () => new RecordingMachine() });
  await node.propose(bytes("a"));
  await node.close();
  await assert.rejects(Engine.recover({ from: dataDir }), { code: "INCOMPATIBLE", message: /custom state machine/ });
});
