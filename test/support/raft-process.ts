/**
 * Runs a node with the bank state machine (examples/bank) in its own process, so that tests can
 * kill it.
 *
 *   node raft-process.js OPTIONS
 *
 * OPTIONS are the options of RaftNode.open without the state machine, as JSON.
 */
import { RaftNode } from "d-engine/raft";
import type { NodeProcessCommand } from "./node-commands.ts";
import { serveCommands, type Leadership } from "./process-cluster.ts";
import { compiledUrl } from "./paths.ts";

const stateMachine = { module: compiledUrl("examples/bank/machine.ts") };
const options = JSON.parse(process.argv[2] ?? "{}") as { readonly dataDir: string };
const node = await serveCommands(() => RaftNode.open({ ...options, stateMachine }), execute);

const encode = (value: unknown): Uint8Array => new TextEncoder().encode(JSON.stringify(value));
const decode = (bytes: Uint8Array): unknown => JSON.parse(new TextDecoder().decode(bytes));

async function execute(command: NodeProcessCommand): Promise<unknown> {
  switch (command.kind) {
    case "propose":
      return decode((await node.propose(encode(command.command))).result);
    case "query":
      return decode(await node.read(encode(command.query)));
    case "leader": {
      const { term } = await node.waitReady({ timeoutMs: 30_000 });
      return { isLeader: node.isLeader(), term } satisfies Leadership;
    }
    case "close":
      return node.close();
    default:
      throw new RangeError(`${command.kind} requires the key-value store`);
  }
}
