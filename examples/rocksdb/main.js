// Moves one data directory from the built-in backend to RocksDB and back: npm start
import { Engine } from "d-engine";

const rocksdb = { module: new URL("./rocksdb-store.js", import.meta.url) };

for (const recordStore of ["segments", rocksdb, "segments"]) {
  const engine = await Engine.open({ dataDir: "./data", recordStore });
  const value = await engine.increment("starts");
  const status = await engine.maintenance.status();
  console.log(`start ${value} is on ${status.recordStore}`);
  await engine.close();
}
