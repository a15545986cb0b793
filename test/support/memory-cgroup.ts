/** Limits the memory of real processes as a container does. */
import { existsSync, mkdtempSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";

/** A cgroup v1 below this process's own. Version 2 has no such limits below a group that contains processes. */
export class MemoryCgroup {
  readonly #directory: string;

  /** Returns why this process cannot create one, or false. */
  static unavailableReason(): string | false {
    try {
      new MemoryCgroup(256).remove();
      return false;
    } catch {
      return "requires permission to create memory cgroups of version 1";
    }
  }

  constructor(mib: number) {
    const own = /:memory:(.*)/.exec(readFileSync("/proc/self/cgroup", "utf8"))![1];
    this.#directory = mkdtempSync(`/sys/fs/cgroup/memory${own}/d-engine-`);
    for (const file of [`${this.#directory}/memory.limit_in_bytes`, `${this.#directory}/memory.memsw.limit_in_bytes`])
      if (existsSync(file)) writeFileSync(file, String(mib * 2 ** 20));
  }

  /** A command that runs its remaining arguments in the group. */
  get launcher(): readonly [string, ...string[]] {
    return ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', this.#directory];
  }

  /** Unlike the group's usage, this excludes the page cache, which the kernel reclaims. */
  residentBytes(): number {
    return Number(/^rss (\d+)/m.exec(readFileSync(`${this.#directory}/memory.stat`, "utf8"))![1]);
  }

  /** Throws while a process is in the group. */
  remove(): void {
    rmdirSync(this.#directory);
  }
}
