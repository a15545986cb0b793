/** Leaves or seals the cluster for a replica whose thread is blocked in the exit listener. It runs on the backup thread. */
import type { Uploader } from "../../backup/upload/uploader.ts";
import { Ledger } from "../ledger/ledger.ts";
import type { AgentSettings } from "./agent-messages.ts";
import type { AgentHost } from "./agent-thread.ts";
import { MemberDeparture } from "./member-departure.ts";
import type { NodeAccess } from "../../member/node-access.ts";
import { describeUnsealedExit } from "./unsealed-exit.ts";

/** What the backup thread must know of the replica, as plain data. */
export interface DeparturePlan {
  /** Undefined without a ledger. */
  readonly agent: AgentSettings | undefined;
  readonly address: string;
  readonly electionTimeoutMs: number;
  readonly isStarted: boolean;
}

export interface ExitResources {
  readonly node: NodeAccess;
  readonly agentHost: Pick<AgentHost, "agentFor" | "isObsolete"> | undefined;
  /** A string says why this thread cannot upload. The member can then hand over its vote, but not seal. */
  readonly uploader: Uploader | string;
}

/** Resolves with a warning if the cluster still depends on this member. */
export async function departAtExit(notice: unknown, resources: ExitResources, timeoutMs: number): Promise<string | undefined> {
  const plan = notice as DeparturePlan;
  const { node, agentHost, uploader } = resources;
  const { clusterId, role, leader } = node.status.node;
  if (clusterId === "" || (role === "learner" && leader === undefined)) return undefined;
  const agent = plan.agent && agentHost?.agentFor(plan.agent);
  const isObsolete = (): boolean => agentHost?.isObsolete === true;
  const flush = async (usable: Uploader): Promise<boolean> => {
    if (!plan.isStarted) await agent!.checkWins();
    return await usable.flush();
  };
  const departure = new MemberDeparture(node, {
    ...plan,
    ledger: typeof uploader === "string" ? undefined : new Ledger(agent!.ledger.bucket),
    getGeneration: () => agent!.generation,
    flush: typeof uploader === "string" ? undefined : () => flush(uploader),
    callTimeoutMs: plan.electionTimeoutMs,
    isStarted: () => plan.isStarted,
    isStopped: isObsolete,
  });
  if ((await departure.leave(timeoutMs)) || isObsolete()) return undefined;
  const failure = departure.failure ?? "the store or the other replicas did not respond in time";
  const policy = { recoversAutomatically: plan.agent?.recoversAutomatically === true };
  return describeUnsealedExit(node.status.node, typeof uploader === "string" ? uploader : failure, policy);
}
