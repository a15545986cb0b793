/**
 * Finds the processes that a command has started. A process group would not do: Node.js can create one only with a new session,
 * which loses the terminal, and shells and `timeout` move their children to groups of their own.
 */
import { spawnSync } from "node:child_process";
import { readdirSync, readFileSync } from "node:fs";
import { bestEffort } from "../host/best-effort.ts";

export interface ProcessEntry {
  readonly pid: number;
  readonly parent: number;
  readonly group: number;
  /** Tells a process from a later one with the same ID. */
  readonly startedAt: string;
  /** 0 if it is unknown. */
  readonly session: number;
}

/** One per command. On Linux, it also finds a process whose parent has exited, by a variable in its environment. */
export class ProcessTree {
  readonly #variable: string;
  /** The start times of the processes found so far, which stay in the tree even if they are orphaned. */
  #known = new Map<number, string>();

  constructor(variable: string) {
    this.#variable = variable;
  }

  /** Returns the running processes. `root` is the command itself, unless it has exited. */
  list(root: number | undefined): ProcessEntry[] {
    const all = listProcesses();
    const children = Map.groupBy(all, ({ parent }) => parent);
    const found = new Set(
      all.filter((each) => each.pid === root || this.#known.get(each.pid) === each.startedAt || this.#isMarked(each)),
    );
    for (const { pid } of found) for (const child of children.get(pid) ?? []) found.add(child);
    this.#known = new Map([...found].map(({ pid, startedAt }) => [pid, startedAt]));
    return [...found];
  }

  #isMarked({ pid }: ProcessEntry): boolean {
    return (
      process.platform === "linux" && bestEffort(() => readFileSync(`/proc/${pid}/environ`))?.includes(this.#variable) === true
    );
  }
}

/** Returns the session of this process. */
export function ownSession(): number {
  return readProcFile("self")?.session ?? 0;
}

export function isInOwnGroup(pid: number | undefined): boolean {
  const groups = new Map(listProcesses().map((each) => [each.pid, each.group]));
  return pid !== undefined && groups.get(pid) === groups.get(process.pid);
}

function listProcesses(): ProcessEntry[] {
  return process.platform === "linux" ? readProcFiles() : runPs();
}

function readProcFiles(): ProcessEntry[] {
  const names = bestEffort(() => readdirSync("/proc")) ?? [];
  return names.flatMap((name) => (/^\d+$/.test(name) ? (readProcFile(name) ?? []) : []));
}

/** Returns undefined if the process has exited. The fields are those of proc_pid_stat(5). */
function readProcFile(name: string): ProcessEntry | undefined {
  const stat = bestEffort(() => readFileSync(`/proc/${name}/stat`, "latin1"));
  if (stat === undefined) return undefined;
  const [state, parent, group, session, ...rest] = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  if (state === "Z") return undefined;
  return {
    pid: Number.parseInt(stat),
    parent: Number(parent),
    group: Number(group),
    session: Number(session),
    startedAt: rest[15]!,
  };
}

function runPs(): ProcessEntry[] {
  const columns = ["pid", "ppid", "pgid", "stat", "lstart"].flatMap((column) => ["-o", `${column}=`]);
  const { stdout } = spawnSync("ps", ["-A", ...columns], { encoding: "utf8" });
  return [...(stdout ?? "").matchAll(/^ *(\d+) +(\d+) +(\d+) +[^Z\s]\S* +(.+)$/gm)].map(([, pid, parent, group, startedAt]) => {
    return { pid: Number(pid), parent: Number(parent), group: Number(group), session: 0, startedAt: startedAt! };
  });
}
