/** Identifies a process in such a way that another process can ask the operating system whether it has exited. */
import { readlinkSync } from "node:fs";
import { hostname } from "node:os";
import { bestEffort } from "../best-effort.ts";
import { kernelBootId, readSystemFile } from "../time/node-clock.ts";

export interface ProcessIdentity {
  /**
   * Where `pid` and `startTime` have a meaning. On Linux this is one boot and one PID and time
   * namespace, and elsewhere one host. Empty if it is unknown.
   */
  readonly scope: string;
  readonly pid: number;
  /** Distinguishes processes that had the same PID. Empty if it is unknown. */
  readonly startTime: string;
}

export type ProcessState = "exited" | "running" | "unknown";

let own: ProcessIdentity | undefined;

export function ownProcessIdentity(): ProcessIdentity {
  if (own !== undefined) return own;
  const { pid, platform } = process;
  if (platform !== "linux") {
    own = { scope: `${platform} ${hostname()}`, pid, startTime: "" };
    return own;
  }
  const bootId = kernelBootId();
  const [pids, times] = ["pid", "time"].map((kind) => bestEffort(() => readlinkSync(`/proc/self/ns/${kind}`)) ?? "");
  // A /proc that was mounted for another PID namespace describes other processes under the same numbers.
  const stat = readStat("self");
  const scope = bootId === "" || pids === "" ? "" : `${bootId} ${pids} ${times}`;
  own = { scope, pid, startTime: stat?.pid === pid ? stat.startTime : "" };
  return own;
}

/** The same in all threads of a process. A PID would not do, because the first process of every container has PID 1. */
export function ownProcessKey(): string {
  const { scope, pid } = ownProcessIdentity();
  return `${scope || hostname()} ${pid}`;
}

/** "exited" is certain. A process is "unknown" if it belongs to another container, boot or host. */
export function checkProcess({ scope, pid, startTime }: ProcessIdentity): ProcessState {
  const self = ownProcessIdentity();
  if (scope === "" || scope !== self.scope || !Number.isInteger(pid) || pid <= 0) return "unknown";
  try {
    process.kill(pid, 0);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ESRCH") return "exited";
  }
  const stat = self.startTime === "" || startTime === "" ? undefined : readStat(pid);
  // The state is that of the main thread, which becomes a zombie while other threads may still run, so check their number too.
  return stat !== undefined && (stat.startTime !== startTime || (stat.state === "Z" && stat.threads <= 1)) ? "exited" : "running";
}

/** See proc_pid_stat(5). */
function readStat(pid: number | "self"): { pid: number; state: string; threads: number; startTime: string } | undefined {
  const text = readSystemFile(`/proc/${pid}/stat`);
  // The command name, which precedes these fields, may contain spaces and parentheses.
  const fields = text.slice(text.lastIndexOf(")") + 2).split(" ");
  if (fields.length < 20) return undefined;
  return { pid: Number.parseInt(text, 10), state: fields[0]!, threads: Number(fields[17]), startTime: fields[19]! };
}
