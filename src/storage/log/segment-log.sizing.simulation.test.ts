/** Tests how segments and spares follow the load, at their real sizes. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { commitTestSnapshot, createSimFileSystem, entry, meta, openSim, readAll } from "../test/fixture.ts";
import { SEGMENT_BYTES_LIGHT_LOAD, SPARE_BYTES_MIN } from "./segment-log.ts";
import { WAL_SEGMENT_BYTES_DEFAULT } from "../limits.ts";

const MIB = 1 << 20;

test("the spare starts small, grows with the data and with large groups, and shrinks when they end", async () => {
  const fileSystem = createSimFileSystem();
  const { storage, port } = await openSim(fileSystem, { segmentBytes: WAL_SEGMENT_BYTES_DEFAULT });
  const spareBytes = (): number => {
    while (port.server.runBackgroundSlice(false));
    return fileSystem.contents("/data/spare").byteLength;
  };
  const append = async (count: number, bytes: number): Promise<void> => {
    for (let left = count; left > 0; left--)
      await storage.append({ vote: undefined, entries: [entry(storage.lastIndex + 1, 1, bytes)] });
  };
  const checkpoint = async (): Promise<void> => {
    await commitTestSnapshot(storage, { index: storage.lastIndex });
    await storage.discard(storage.lastIndex);
  };
  await storage.bootstrap(meta());
  assert.equal(spareBytes(), SPARE_BYTES_MIN);
  assert.ok(port.server.gauges.diskBytes < 2.5 * MIB);

  await append(4, MIB / 4);
  assert.equal(spareBytes(), SEGMENT_BYTES_LIGHT_LOAD);

  await append(8, 950_000);
  assert.equal(spareBytes(), 2 * SEGMENT_BYTES_LIGHT_LOAD);

  for (let round = 0; round < 14; round++) {
    await append(10, 400_000);
    await checkpoint();
    spareBytes();
  }
  assert.equal(spareBytes(), SEGMENT_BYTES_LIGHT_LOAD);
  assert.ok(port.server.gauges.diskBytes < 3.1 * SEGMENT_BYTES_LIGHT_LOAD, `${port.server.gauges.diskBytes} bytes`);

  await append(1, 100);
  const reopened = await openSim(fileSystem.durableCopy(), { segmentBytes: WAL_SEGMENT_BYTES_DEFAULT });
  assert.equal((await readAll(reopened.storage)).at(-1)?.index, storage.lastIndex);
});
