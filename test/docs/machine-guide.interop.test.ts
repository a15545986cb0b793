/** Runs the Python program of the guide to state machines, and the same calls over gRPC with a client that is not ours. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { test } from "node:test";
import { promisify } from "node:util";
import { credentials, loadPackageDefinition, status, type GrpcObject, type ServiceClientConstructor } from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import { defineMachine, Engine } from "d-engine";
import { serve } from "d-engine/server";
import { repoPath } from "../support/paths.ts";
import { readSection } from "./documents.ts";

const ledger = defineMachine({
  name: "ledger",
  initial: { balances: new Map<string, number>() },
  commands: {
    add: ({ balances }, { account, amount }: { account: string; amount: number }) =>
      balances.set(account, (balances.get(account) ?? 0) + amount).get(account),
  },
});

test("Python and a gRPC client call a machine", { timeout: 120_000 }, async (context) => {
  await using engine = await Engine.open({ dataDir: "memory:", timeoutMs: 60_000 });
  await using server = await serve(engine, { listen: "127.0.0.1:0" });
  const machine = await engine.machine(ledger);
  const [address] = server.addresses;
  const [, program] = /```python\n([^]*?)```/.exec(readSection("docs/state-machines.md", "Call a machine without its state"))!;
  const { stdout } = await promisify(execFile)("python3", ["-c", program!.replace("localhost:2379", address!)]);
  assert.equal(stdout, "100\n100\n");

  const definition = loadPackageDefinition(loadSync(repoPath("src/wire/proto/d_engine_machines.proto")));
  const { Machines } = (definition["d_engine"] as GrpcObject)["machines"] as Record<string, ServiceClientConstructor>;
  const client = new Machines!(address!, credentials.createInsecure());
  context.after(() => client.close());
  const send = (method: string, request: object) => promisify(client[method]!.bind(client))({ machine: "ledger", ...request });
  assert.equal((await send("Execute", { command: "add", input: '{"account":"ann","amount":1}' })).result, "101");
  assert.equal((await send("GetState", { path: "/balances" })).value, '{"ann":101}');
  await assert.rejects(send("Execute", { command: "add" }), { code: status.FAILED_PRECONDITION });
  await machine.close();
  await assert.rejects(send("GetState", {}), { code: status.UNAVAILABLE, message: /no process has machine ledger open/ });
});
