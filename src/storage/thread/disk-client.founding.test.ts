/**
 * Tests bootstrapping a log a second time while it is still empty. After a crash, it must have
 * either the old bootstrap or the new one.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { SnapshotMeta } from "../../core/raft/message.ts";
import { EngineError } from "../../errors.ts";
import type { SimFileSystem } from "../../testing/simulated/sim-file-system.ts";
import { createMemoryStorage } from "../memory-storage.ts";
import type { Storage } from "../storage.ts";
import { entry, meta, nameImage, newSim, openSim, readImage } from "../test/fixture.ts";

const IMAGE = Buffer.alloc(1_000, 3);

function founding(incarnation: string): SnapshotMeta {
  const member = { id: "00000000000000aa", name: "a", peerAddress: "a:1", clientAddresses: [], incarnation, promotable: false };
  return { ...meta(7, 1), configuration: { ...meta().configuration, members: [member] } };
}

const incarnation = (storage: Storage): string | undefined => storage.recovered.log?.base.configuration.members[0]?.incarnation;
const refused = (error: unknown): boolean => EngineError.is(error, "INVALID_ARGUMENT");

async function begin(fileSystem: SimFileSystem, withImage: boolean): Promise<void> {
  const { storage } = await openSim(fileSystem);
  if (withImage) await nameImage(storage, { index: 7, bytes: IMAGE, resetLog: true });
  await storage.found(founding("1"));
  await storage.close();
}

for (const withImage of [false, true]) {
  const what = withImage ? "a log that begins with a backup" : "a log";
  test(`${what} can be bootstrapped again while empty, and then has the new bootstrap`, async () => {
    const fileSystem = newSim();
    await begin(fileSystem, withImage);
    const { storage } = await openSim(fileSystem);
    assert.equal(incarnation(storage), "1");
    await storage.found(founding("2"));
    await storage.append({ vote: { term: 2, votedFor: "00000000000000aa" }, entries: [entry(8, 2)] });
    await storage.close();
    const again = await openSim(fileSystem);
    assert.equal(incarnation(again.storage), "2");
    assert.equal(again.storage.lastIndex, 8);
    assert.deepEqual(await readImage(again.storage), withImage ? IMAGE : undefined);
    await assert.rejects(again.storage.found(founding("3")), refused);
  });

  test(`${what} that is bootstrapped again has either the old or the new bootstrap after a crash`, async () => {
    const before = newSim();
    await begin(before, withImage);
    const found = new Set<string | undefined>();
    for (let operations = 0; ; operations++) {
      const fileSystem = before.clone();
      // oxlint-disable-next-line no-await-in-loop -- one crash after the other
      const { storage, port } = await openSim(fileSystem, { background: false });
      fileSystem.crashAfterOperations(operations);
      // oxlint-disable-next-line no-await-in-loop -- the same
      const isDone = await Promise.race([storage.found(founding("2")).then(() => true), port.whenCrashed.then(() => false)]);
      fileSystem.crash();
      // oxlint-disable-next-line no-await-in-loop -- the same
      const again = await openSim(fileSystem);
      found.add(incarnation(again.storage));
      if (isDone) assert.equal(incarnation(again.storage), "2");
      assert.equal(again.storage.lastIndex, 7);
      assert.deepEqual(await readImage(again.storage), withImage ? IMAGE : undefined);
      if (isDone) break;
    }
    assert.deepEqual([...found].sort(), ["1", "2"]);
  });
}

test("a log with a vote cannot be bootstrapped again", async () => {
  const fileSystem = newSim();
  await begin(fileSystem, false);
  const { storage } = await openSim(fileSystem);
  await storage.append({ vote: { term: 2, votedFor: "00000000000000aa" }, entries: [] });
  await assert.rejects(storage.found(founding("2")), refused);
});

test("an in-memory log can be bootstrapped again only while it has no entries", async () => {
  const storage = createMemoryStorage();
  await storage.found(founding("1"));
  await storage.found(founding("2"));
  await storage.append({ vote: undefined, entries: [entry(8, 2)] });
  await assert.rejects(storage.found(founding("3")), refused);
});
