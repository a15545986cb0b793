/** Runs examples/rocksdb as its README says, and kills a server that uses it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { connect } from "d-engine/client";
import { startServer } from "../../src/cli/test/processes.ts";
import { installRocksDbExample, WITHOUT_ROCKSDB } from "../support/rocksdb-example.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { runNode } from "../support/toolchain.ts";

const OPTIONS = { skip: WITHOUT_ROCKSDB, timeout: 180_000 };

test("the RocksDB example passes the conformance suite, and moves a directory there and back", OPTIONS, () => {
  const directory = temporaryDirectory();
  installRocksDbExample(directory);
  runNode(directory, "rocksdb-store.check.js");
  assert.deepEqual(runNode(directory, "main.js").match(/^start .*/gm), [
    "start 1 is on segments",
    "start 2 is on rocksdb",
    "start 3 is on segments",
  ]);
});

test("a server on RocksDB keeps every acknowledged write through kills and a move to SQLite", OPTIONS, async (t) => {
  const module = installRocksDbExample(temporaryDirectory());
  const directory = temporaryDirectory();
  const acknowledged: string[] = [];
  for (const [round, recordStore] of [module, module, "sqlite", module].entries()) {
    const { program, address } = await startServer(t, ["--record-store", recordStore], directory);
    const client = await connect({ endpoints: [address], timeoutMs: 30_000 });
    t.after(() => client.close());
    const { kvs } = await client.range({ all: true }, { keysOnly: true, limit: 10_000 });
    const keys = new Set(kvs.map(({ key }) => key));
    assert.deepEqual(
      acknowledged.filter((key) => !keys.has(key)),
      [],
    );
    const stop = new AbortController();
    const write = async (caller: number): Promise<void> => {
      for (let at = 0; acknowledged.length < 600 * (round + 1); at++) {
        await client.put(`${round}/${caller}/${at}`, "v".repeat(10_000), { signal: stop.signal });
        acknowledged.push(`${round}/${caller}/${at}`);
      }
    };
    const writers = Array.from({ length: 20 }, (_, caller) => write(caller));
    await Promise.race(writers);
    program.child.kill("SIGKILL");
    stop.abort();
    await Promise.allSettled([...writers, program.exited]);
    await client.close();
  }
});
