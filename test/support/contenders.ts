/**
 * Processes that compete for the same work, and record in one file when it starts and aborts.
 * The tests and the benchmark share them.
 */
import { spawnSync } from "node:child_process";
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { EngineOptions } from "d-engine";
import type { ConnectOptions } from "d-engine/client";
import { NodeProcess, type ProcessOptions } from "./process-cluster.ts";

export type Work = "lock" | "singleton" | "job" | "schedule" | "item" | "leadership";
export type Ending = "process.exit()" | "an uncaught exception" | "an unhandled rejection";

export type ContenderCommand =
  /** Each abort listener blocks for `abortMs` before it records its event, which gives a premature successor time to start. */
  | { readonly kind: "compete"; readonly work: readonly Work[]; readonly abortMs?: number }
  | { readonly kind: "addJob" | "isVoter" | "serve" | "lease" | "failExit" }
  | { readonly kind: "end"; readonly ending: Ending; readonly whileLocking?: boolean };

export type Contender = NodeProcess<ContenderCommand>;

export interface ContenderOptions {
  readonly engine?: EngineOptions;
  readonly connect?: ConnectOptions;
  readonly inWorker?: boolean;
  readonly redisPort?: number;
}

/** Starts a process in a PID namespace of its own, as a container runtime does. */
export const IN_CONTAINER: readonly string[] = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"];

export function canStartContainers(): boolean {
  return process.platform === "linux" && spawnSync("env", [...IN_CONTAINER, "true"]).status === 0;
}

/** All processes of a machine share this clock. */
export const nowMs = (): number => Number(process.hrtime.bigint()) / 1e6;

/** Synchronous, so that it works in an exit listener, and the file has the order of the events. */
export function recordEvent(file: string, name: string, event: string): void {
  appendFileSync(file, `${JSON.stringify({ name, event, atMs: nowMs() })}\n`);
}

interface JournalEvent {
  readonly name: string;
  readonly event: string;
  readonly atMs: number;
}

export class Contenders {
  readonly #file: string;
  readonly #processes: Contender[] = [];

  constructor(directory: string) {
    this.#file = path.join(directory, "journal");
    writeFileSync(this.#file, "");
  }

  async start(name: string, options: ContenderOptions, processOptions: Partial<ProcessOptions> = {}): Promise<Contender> {
    const program = new URL("contender-process.ts", import.meta.url);
    const args = [JSON.stringify(options), this.#file, name];
    const contender: Contender = new NodeProcess(name, { program, args, ...processOptions });
    this.#processes.push(contender);
    await contender.start();
    return contender;
  }

  get events(): readonly JournalEvent[] {
    const lines = readFileSync(this.#file, "utf8").split("\n").slice(0, -1);
    return lines.map((line) => JSON.parse(line) as JournalEvent);
  }

  /** Resolves with the time of the first such event of any of these processes. */
  async waitFor(among: readonly Contender[], event: string, timeoutMs = 20_000): Promise<number> {
    for (const deadline = nowMs() + timeoutMs; nowMs() < deadline; await sleep(25)) {
      const found = this.events.find((each) => each.event === event && among.some(({ name }) => name === each.name));
      if (found !== undefined) return found.atMs;
    }
    throw new Error(`timed out waiting for "${event}" in ${JSON.stringify(this.events)}`);
  }

  /** Resolves once the process has all of this work, for which no other may compete yet. */
  async hold(holder: Contender, work: readonly Work[], abortMs = 0): Promise<void> {
    await holder.request({ kind: "compete", work, abortMs });
    if (work.includes("job")) await holder.request({ kind: "addJob" });
    for (const each of work) await this.waitFor([holder], each);
  }

  async close(): Promise<void> {
    await Promise.all(this.#processes.map((each) => each.kill()));
  }
}
