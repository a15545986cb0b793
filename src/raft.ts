/**
 * The entry point `d-engine/raft`. It runs a user's own replicated state machine, with the same
 * log, links and node as the key-value engine.
 */
import { openRaftNode } from "./client/opening/open-raft-node.ts";
import type { RaftNode as RaftNodeInterface, RaftNodeOptions } from "./client/raft-node.ts";

export type RaftNode = RaftNodeInterface;
export const RaftNode: { open(options: RaftNodeOptions): Promise<RaftNodeInterface> } = { open: openRaftNode };

export type { Proposed, QueryOptions, RaftNodeOptions } from "./client/raft-node.ts";
export type { Command, OpenStateMachine, StateMachine } from "./node/context/state-machine.ts";
export type { ModuleRef } from "./storage/records/record-store.ts";
