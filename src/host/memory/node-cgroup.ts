/** Finds the memory limit of this process's cgroup. Node.js ignores the cgroup's ancestors, where Amazon ECS limits a task. */
import { readFileSync } from "node:fs";
import { bestEffort } from "../best-effort.ts";

const MOUNT = "/sys/fs/cgroup";

/** What the limit is read from. */
export interface CgroupSource {
  /** Returns undefined if the file cannot be read. */
  read(path: string): string | undefined;
  /** As `process.constrainedMemory()`. */
  constrainedMemory(): number;
}

const SYSTEM: CgroupSource = {
  read: (path) => bestEffort(() => readFileSync(path, "latin1")),
  constrainedMemory: () => process.constrainedMemory(),
};

/** Returns bytes. Without a limit, the result is larger than any real memory. */
export function cgroupMemoryLimit(source: CgroupSource = SYSTEM): number {
  const membership = source.read("/proc/self/cgroup") ?? "";
  const own = toLimit(source.constrainedMemory());
  const v1 = /^\d+:(?:\w+,)*memory(?:,\w+)*:(.*)$/m.exec(membership)?.[1];
  if (v1 !== undefined) return v1Limit(source, v1, own);
  const v2 = /^0::(.*)$/m.exec(membership)?.[1];
  return v2 === undefined ? own : Math.min(own, v2Limit(source, v2));
}

function v1Limit(source: CgroupSource, path: string, own: number): number {
  // A container has its own cgroup at the root of the mount.
  const read = (name: string): string | undefined =>
    source.read(`${MOUNT}/memory${path}/${name}`) ?? source.read(`${MOUNT}/memory/${name}`);
  const inherited = /^hierarchical_memory_limit (\d+)$/m.exec(read("memory.stat") ?? "")?.[1];
  if (inherited === undefined) return own;
  // Node.js also reports the soft limit, which is a reservation that a process may exceed.
  return own === toLimit(read("memory.soft_limit_in_bytes")) ? toLimit(inherited) : Math.min(own, toLimit(inherited));
}

/** A cgroup namespace hides the ancestors, so a container sees only its own limit. */
function v2Limit(source: CgroupSource, path: string): number {
  const names = path.split("/");
  const directories = names.map((_, depth) => MOUNT + names.slice(0, depth + 1).join("/"));
  const files = directories.flatMap((directory) => [`${directory}/memory.max`, `${directory}/memory.high`]);
  return Math.min(...files.map((file) => toLimit(source.read(file))));
}

/** "max", 0 and a missing file all mean that there is no limit. */
function toLimit(value: string | number | undefined): number {
  return Number(value) || Number.POSITIVE_INFINITY;
}
