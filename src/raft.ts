/**
 * The `d-engine/raft` entry point, which replicates a custom state machine using the same log,
 * transport and node as the key-value engine.
 */
import { createFactory } from "./engine/factory.ts";
import { openRaftNode } from "./engine/raft-node/open-raft-node.ts";
import type { RaftNode as RaftNodeInterface, RaftNodeOptions } from "./engine/raft-node/raft-node.ts";

// An interface for the same reason as `Engine` in index.ts.
export interface RaftNode extends RaftNodeInterface {}
/**
 * Opens a node that replicates your own state machine. See docs/guides/state-machines.md.
 *
 * @experimental
 */
export const RaftNode: {
  /** Like `Engine.open`, but reads no environment variables. Rejects with INCOMPATIBLE for a key-value directory. */
  open(options: RaftNodeOptions): Promise<RaftNode>;
} = /* @__PURE__ */ createFactory("RaftNode", { open: openRaftNode });

export type { ProposeResult, QueryOptions, RaftNodeOptions } from "./engine/raft-node/raft-node.ts";
export type { Command, OpenStateMachine, StateMachine } from "./node/context/state-machine.ts";
export type { ModuleRef } from "./storage/records/record-store.ts";
