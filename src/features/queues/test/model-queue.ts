/** What the parts of the reference model use of their queue (queue-model.ts), and of each other. */
import type { AckResult } from "../commands/ack-and-claim-result.ts";
import type { JobPlacement } from "../commands/job-layouts.ts";
import type { StoredSettings } from "../commands/queue-settings.ts";
import type { RunRetention } from "../commands/run-commands.ts";
import type { ModelJob, ModelState } from "./model-job.ts";

export type Line = "ready" | "poison";

export interface Parent {
  readonly queue: ModelQueue;
  readonly job: ModelJob;
}

export interface ModelQueue {
  readonly prefix: string;
  readonly jobs: Map<string, ModelJob>;
  readonly settings: StoredSettings;
  readonly wallMs: number;
  readonly clockMs: number;
  readonly jobMs: number;
  readonly groups: { update(): void };
  readonly adds: {
    readonly heldKeys: Map<string, { readonly id: string; until: number }>;
    successorOf(key: string): ModelJob | undefined;
    mayRunAgain(job: ModelJob): boolean;
    takeUniqueKey(key: string): void;
    removeKey(key: string, id: string): boolean;
  };
  readonly flows: {
    readonly touchedParents: Set<string>;
    find(reference: string): Parent | undefined;
    findExpecting(queue: ModelQueue, job: ModelJob): Parent | undefined;
    hasOtherParent(job: ModelJob | undefined, reference: string): boolean;
    attach(queue: ModelQueue, job: ModelJob): void;
    onRestarted(queue: ModelQueue, job: ModelJob): void;
    onLost(queue: ModelQueue, job: ModelJob, releasesParent: boolean): boolean;
  };
  list(state: ModelState): ModelJob[];
  running(): ModelJob[];
  backlog(): number;
  lineOf(job: ModelJob): Line;
  isCrowded(settings: StoredSettings): boolean;
  isExpired(job: ModelJob, settings?: StoredSettings): boolean;
  isHeld(job: ModelJob): boolean;
  enqueue(job: ModelJob, delayMs: number, placement?: JobPlacement): void;
  block(job: ModelJob, delayMs: number): void;
  waitForChildren(job: ModelJob): void;
  finish(job: ModelJob, state: "completed" | "failed" | "canceled", retention?: RunRetention): AckResult;
  delete(job: ModelJob, releasesParent?: boolean): void;
  freeId(job: ModelJob): void;
}
