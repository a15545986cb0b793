/**
 * One node of the demo. It is an ordinary application with an embedded engine, except that it
 * receives its requests from the main process over IPC.
 *
 *   node node.ts OPTIONS        the options of Engine.open, as JSON
 */
import { Engine, EngineError, type EngineOptions, type KeyValue } from "d-engine";
import type { Responses, DemoRequest, NodeMessage, PlainKeyValue } from "./protocol.ts";

const toPlain = (kv: KeyValue): PlainKeyValue => ({
  key: kv.key,
  value: kv.text(),
  revision: kv.modRevision,
  version: kv.version,
});

/** A send fails only if the main process is gone. */
const send = (message: NodeMessage): void => void process.send?.(message, undefined, undefined, () => {});

process.on("disconnect", () => process.exit(0));
// Ctrl-C signals the whole process group. Leave the handling to the main process.
process.on("SIGINT", () => {});

const engine = await Engine.open(JSON.parse(process.argv[2] ?? "{}") as EngineOptions);
process.on("message", ({ id, request }: { readonly id: number; readonly request: DemoRequest }) => {
  handleRequest(request).then(
    (result) => send({ kind: "result", id, result }),
    (error: unknown) =>
      send({ kind: "error", id, text: EngineError.is(error) ? `${error.code}: ${error.message}` : String(error) }),
  );
});
send({ kind: "open" });

async function printWatch(prefix: string): Promise<{ readonly revision: number }> {
  const watch = engine.watch({ prefix });
  const registered = await watch.ready();
  void (async () => {
    try {
      for await (const batch of watch) {
        if (batch.kind !== "events") continue;
        for (const event of batch.events) {
          const description =
            event.kind === "put"
              ? `put ${event.kv.key} = ${event.kv.text()}`
              : `delete ${event.key} (${event.cause ?? "request"})`;
          send({ kind: "watchEvent", text: `${description}, revision ${batch.revision}` });
        }
      }
    } catch (error) {
      if (!EngineError.is(error, "CLOSED")) send({ kind: "watchEvent", text: `watch failed: ${String(error)}` });
    }
  })();
  return registered;
}

async function handleRequest(request: DemoRequest): Promise<Responses[DemoRequest["kind"]]> {
  switch (request.kind) {
    case "put":
      return { revision: (await engine.put(request.key, request.value, { timeoutMs: 10_000 })).revision };
    case "get": {
      const kv = await engine.get(
        request.key,
        request.minRevision === undefined ? {} : { minRevision: request.minRevision, consistency: "eventual" },
      );
      return kv === undefined ? undefined : toPlain(kv);
    }
    case "delete": {
      const { deleted, revision } = await engine.delete(request.key);
      return { deleted, revision };
    }
    case "range": {
      const { kvs, revision } = await engine.range(request.prefix === undefined ? { all: true } : { prefix: request.prefix });
      return { kvs: kvs.map(toPlain), revision };
    }
    case "compareAndSwap":
      return engine.compareAndSwap(request.key, request.expected, request.value);
    case "watch":
      return printWatch(request.prefix);
    case "members": {
      const { members, leader } = await engine.listMembers();
      return members
        .map((member) => ({ name: member.name, address: member.peerAddress, isLeader: member.id === leader }))
        .toSorted((a, b) => (a.name < b.name ? -1 : 1));
    }
    case "leader": {
      const { term } = await engine.waitReady({ timeoutMs: 15_000 });
      return { isLeader: engine.isLeader(), term };
    }
  }
}
