/**
 * One node of the demo. This process opens an engine, and does what the main process asks. It is an
 * ordinary application with an engine. Only the channel for the orders is special.
 *
 *   node node.js OPTIONS        the options of Engine.open, as JSON
 */
import { serveOrders, tell } from "../../test/support/process-cluster.ts";
import { Engine, EngineError, type EngineOptions, type KeyValue } from "d-engine";
import type { Answers, Order, PlainKeyValue } from "./protocol.ts";

const plain = (kv: KeyValue): PlainKeyValue => ({ key: kv.key, value: kv.text(), revision: kv.modRevision, version: kv.version });

const options = JSON.parse(process.argv[2] ?? "{}") as EngineOptions;
const engine = await serveOrders(() => Engine.open(options), carryOut);

async function printWatch(prefix: string): Promise<{ readonly revision: number }> {
  const watch = engine.watch({ prefix });
  const registered = await watch.ready();
  void (async () => {
    try {
      for await (const batch of watch) {
        if (batch.kind !== "events") continue;
        for (const event of batch.events) {
          const what =
            event.kind === "put"
              ? `put ${event.kv.key} = ${event.kv.text()}`
              : `delete ${event.key} (${event.cause ?? "request"})`;
          tell(`${what}, revision ${batch.revision}`);
        }
      }
    } catch (error) {
      if (!EngineError.is(error, "CLOSED")) tell(`watch failed: ${String(error)}`);
    }
  })();
  return registered;
}

async function carryOut(order: Order): Promise<Answers[Order["kind"]]> {
  switch (order.kind) {
    case "put":
      return { revision: (await engine.put(order.key, order.value, { timeoutMs: 10_000 })).revision };
    case "get": {
      const kv = await engine.get(
        order.key,
        order.minRevision === undefined ? {} : { minRevision: order.minRevision, consistency: "eventual" },
      );
      return kv === undefined ? undefined : plain(kv);
    }
    case "delete": {
      const { deleted, revision } = await engine.delete(order.key);
      return { deleted, revision };
    }
    case "range": {
      const { kvs, revision } = await engine.range(order.prefix === undefined ? { all: true } : { prefix: order.prefix });
      return { kvs: kvs.map(plain), revision };
    }
    case "compareAndSwap":
      return engine.compareAndSwap(order.key, order.expected, order.value);
    case "watch":
      return printWatch(order.prefix);
    case "members": {
      const { members, leader } = await engine.members();
      return members
        .map((member) => ({ name: member.name, address: member.peerAddress, isLeader: member.id === leader }))
        .toSorted((a, b) => (a.name < b.name ? -1 : 1));
    }
    case "leader": {
      const { term } = await engine.waitReady({ timeoutMs: 15_000 });
      return { isLeader: engine.isLeader(), term };
    }
    case "close":
      await engine.close();
      return undefined;
  }
}
