/** Tests the view guarantees. */
import assert from "node:assert/strict";
import type { ClientCase } from "./client-case.ts";
import { hasErrorCode } from "./error-code.ts";
import type { KeyValue } from "../kv.ts";

const texts = (kvs: Iterable<KeyValue>): string[] => Array.from(kvs, (kv) => kv.text());

export const viewSuite: readonly ClientCase[] = [
  {
    /** @guarantee views */
    name: "a view begins with all earlier writes, sorts bytewise, and reflects the caller's writes after at()",
    run: async (client) => {
      // In UTF-16 order, the third key would sort before the second.
      const keys = ["view/a", "view/\uffff", "view/\u{10000}", Buffer.from("view/\xff", "latin1")];
      for (const i of [2, 0, 3, 1]) await client.put(keys[i]!, String(i));
      const view = await client.view({ prefix: "view/" });
      assert.deepEqual(texts(view), ["0", "1", "2", "3"]);
      assert.deepEqual(texts(keys.map((key) => view.get(Buffer.from(key))!)), texts(view));
      assert.equal(view.has("view/\xff"), false);
      const before = view.range({ all: true });
      await view.waitForRevision((await client.txn({ success: [{ delete: "view/a" }, { put: "view/b", value: "b" }] })).revision);
      assert.deepEqual([view.get("view/a"), view.get("view/b")?.text(), view.size], [undefined, "b", 4]);
      assert.deepEqual(texts(view.range({ start: "view/b", end: keys[2]! })), ["b", "1"]);
      assert.deepEqual(texts(before), ["0", "1", "2", "3"], "an iterator stays at the revision at which it was created");
      const elsewhere = await client.put("beside-the-view", "");
      // Only a progress notification can advance a view past its last change. Older etcd versions
      // reject the request.
      await using watch = client.watch("beside-the-view");
      await watch.requestProgress();
      await view.waitForRevision(elsewhere.revision);
      assert.ok(view.revision >= elsewhere.revision);
      await view.close();
    },
  },
  {
    /** @guarantee views */
    name: "a view cannot be mutated through the values that it returns",
    run: async (client) => {
      const view = await client.view("frozen/a");
      const changes = view.watchChanges();
      const { revision } = await client.put("frozen/a", '{"n":1}');
      for await (const change of changes) {
        assert.ok(change.kind === "events" && change.events[0]?.kind === "put");
        assert.equal(change.revision, revision);
        for (const kv of [change.events[0].kv, view.get("frozen/a")!, ...view]) {
          kv.value.fill(0);
          kv.keyBytes.fill(0);
          Object.assign(kv.json() as object, { n: 2 });
          assert.throws(() => Object.assign(kv, { version: 7 }), TypeError);
        }
        break;
      }
      assert.equal(JSON.stringify(view.get("frozen/a")), JSON.stringify(await client.get("frozen/a")));
      await view.close();
    },
  },
  {
    /** @guarantee views */
    name: "waiting on a view ends on timeout, on abort, or when the view closes",
    run: async (client) => {
      await client.put("ended/a", "1");
      const view = await client.view({ prefix: "ended/" });
      const far = view.revision + 1_000_000;
      await assert.rejects(view.waitForRevision(far, { timeoutMs: 5 }), hasErrorCode("TIMEOUT"));
      await assert.rejects(view.waitForRevision(far, { signal: AbortSignal.abort() }), hasErrorCode("ABORTED"));
      await assert.rejects(view.waitForRevision(undefined as never), hasErrorCode("INVALID_ARGUMENT"));
      await assert.rejects(client.view({ prefix: "" }), hasErrorCode("INVALID_ARGUMENT"));
      const next = view.watchChanges()[Symbol.asyncIterator]().next();
      await Promise.all([assert.rejects(view.waitForRevision(far), hasErrorCode("CLOSED")), view.close()]);
      assert.equal((await next).done, true);
      await client.put("ended/a", "2");
      assert.deepEqual(texts(view), ["1"]);
    },
  },
];
