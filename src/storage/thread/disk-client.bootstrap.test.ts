/**
 * Tests bootstrapping a log a second time while it is still empty. After a crash, it must have
 * either the old bootstrap or the new one.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError } from "../../errors.ts";
import { createMemoryStorage } from "../memory-storage.ts";
import type { Storage } from "../storage.ts";
import { entry, meta, commitTestSnapshot, createSimFileSystem, openSim, readSnapshotBytes } from "../test/fixture.ts";
import type { FaultyFileSystem } from "../../testing/test/faulty-file-system.ts";

const SNAPSHOT = Buffer.alloc(1_000, 3);

function bootstrapMeta(incarnation: string): SnapshotMeta {
  const member = { id: "00000000000000aa", name: "a", peerAddress: "a:1", clientAddresses: [], incarnation, promotable: false };
  return { ...meta(7, 1), configuration: { ...meta().configuration, members: [member] } };
}

const incarnation = (storage: Storage): string | undefined => storage.recovered.log?.base.configuration.members[0]?.incarnation;
const isInvalidArgument = (error: unknown): boolean => EngineError.is(error, "INVALID_ARGUMENT");

async function bootstrapLog(fileSystem: FaultyFileSystem, withSnapshot: boolean): Promise<void> {
  const { storage } = await openSim(fileSystem);
  if (withSnapshot) await commitTestSnapshot(storage, { index: 7, bytes: SNAPSHOT, resetLog: true });
  await storage.bootstrap(bootstrapMeta("1"));
  await storage.close();
}

for (const withSnapshot of [false, true]) {
  const subject = withSnapshot ? "a log that begins with a backup" : "a log";
  test(`${subject} can be bootstrapped again while empty, and then has the new bootstrap`, async () => {
    const fileSystem = createSimFileSystem();
    await bootstrapLog(fileSystem, withSnapshot);
    const { storage } = await openSim(fileSystem);
    assert.equal(incarnation(storage), "1");
    await storage.bootstrap(bootstrapMeta("2"));
    await storage.append({ vote: { term: 2, votedFor: "00000000000000aa" }, entries: [entry(8, 2)] });
    await storage.close();
    const reopened = await openSim(fileSystem);
    assert.equal(incarnation(reopened.storage), "2");
    assert.equal(reopened.storage.lastIndex, 8);
    assert.deepEqual(await readSnapshotBytes(reopened.storage), withSnapshot ? SNAPSHOT : undefined);
    await assert.rejects(reopened.storage.bootstrap(bootstrapMeta("3")), isInvalidArgument);
  });

  test(`${subject} that is bootstrapped again has either the old or the new bootstrap after a crash`, async () => {
    const template = createSimFileSystem();
    await bootstrapLog(template, withSnapshot);
    const incarnations = new Set<string | undefined>();
    for (let operations = 0; ; operations++) {
      const fileSystem = template.clone();
      const { storage, port } = await openSim(fileSystem, { background: false });
      fileSystem.crashAfterOperations(operations);
      const isDone = await Promise.race([
        storage.bootstrap(bootstrapMeta("2")).then(() => true),
        port.whenCrashed.then(() => false),
      ]);
      fileSystem.crash();
      const reopened = await openSim(fileSystem);
      incarnations.add(incarnation(reopened.storage));
      if (isDone) assert.equal(incarnation(reopened.storage), "2");
      assert.equal(reopened.storage.lastIndex, 7);
      assert.deepEqual(await readSnapshotBytes(reopened.storage), withSnapshot ? SNAPSHOT : undefined);
      if (isDone) break;
    }
    assert.deepEqual([...incarnations].sort(), ["1", "2"]);
  });
}

test("a log with a vote cannot be bootstrapped again", async () => {
  const fileSystem = createSimFileSystem();
  await bootstrapLog(fileSystem, false);
  const { storage } = await openSim(fileSystem);
  await storage.append({ vote: { term: 2, votedFor: "00000000000000aa" }, entries: [] });
  await assert.rejects(storage.bootstrap(bootstrapMeta("2")), isInvalidArgument);
});

test("an in-memory log can be bootstrapped again only while it has no entries", async () => {
  const storage = createMemoryStorage();
  await storage.bootstrap(bootstrapMeta("1"));
  await storage.bootstrap(bootstrapMeta("2"));
  await storage.append({ vote: undefined, entries: [entry(8, 2)] });
  await assert.rejects(storage.bootstrap(bootstrapMeta("3")), isInvalidArgument);
});
