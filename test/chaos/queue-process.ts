/**
 * Runs the load of queue-load.ts through connect().
 *
 *   node queue-process.ts ENDPOINT...
 */
import { connect } from "d-engine";
import { serveCommands } from "../support/process-cluster.ts";
import { runQueueLoadCommand, type QueueLoadCommand } from "./queue-load.ts";

const client = await serveCommands(
  () => connect({ endpoints: process.argv.slice(2), timeoutMs: 1_000, connectTimeoutMs: 60_000 }),
  (command): Promise<void> => runQueueLoadCommand(client, command as QueueLoadCommand),
);
