/**
 * Starts a real etcd or a d-engine build with the same flags, as one or three members. Each member
 * is a process with on-disk data and OS-assigned ports. CPU time and memory usage are read from
 * Linux's /proc.
 */
import { spawnSync } from "node:child_process";
import { cpSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { RpcClient } from "../../src/rpc/index.ts";
import { Servers } from "../../src/server/test/servers.ts";
import { isLeaderStatus, STATUS } from "./etcd-messages.ts";
import { repoPath } from "../../test/support/paths.ts";

/** One of the servers being compared. */
export interface Side {
  readonly name: "etcd" | "before" | "this";
  /** Path of an etcd binary or of a build's main.js. */
  readonly program: string;
}

/** Returns the side for the built checkout in this directory. */
export function createBuildSide(name: Side["name"], checkout: string): Side {
  return { name, program: path.resolve(checkout, "dist/cli/main.js") };
}

export const canRun = (program: string, argument = "--version"): boolean =>
  spawnSync(program, [argument], { stdio: "ignore" }).status === 0;

/**
 * Returns the etcd specified by NEWEST_ETCD. If that is unset, builds etcd 3.7 into `directory`
 * with Go, or falls back to the system's etcd without Go. Returns undefined if there is none.
 */
export function findEtcd(directory: string): Side | undefined {
  // oxlint-disable-next-line node/no-process-env -- the tests name their etcd in the same way
  const configured = process.env["NEWEST_ETCD"];
  if (configured !== undefined) return { name: "etcd", program: configured };
  const built = path.join(directory, "etcd-peer");
  if (canRun("go", "version")) {
    process.stderr.write("building etcd with Go; the first build takes several minutes\n");
    const cwd = repoPath("test/interop/peers/etcd");
    spawnSync("go", ["build", "-o", built, "."], { cwd, stdio: ["ignore", "ignore", "inherit"] });
  }
  const program = [built, "etcd"].find((candidate) => canRun(candidate));
  return program === undefined ? undefined : { name: "etcd", program };
}

/** Returns the version, for example "3.4.23" or "0.2.0". */
export function getSideVersion({ name, program }: Side): string {
  const [command = "", ...args] = name === "etcd" ? [program] : [process.execPath, program];
  const { stdout } = spawnSync(command, [...args, "--version"], { encoding: "utf8" });
  return (name === "etcd" ? /etcd Version: (\S+)/ : /d-engine: (\S+)/).exec(stdout)?.[1] ?? "?";
}

export interface BenchClusterOptions {
  readonly members: 1 | 3;
  /** Parent of the data directories. */
  readonly directory: string;
  /** A data directory to copy as the member's initial state. */
  readonly initialData?: string;
  /** Creates the member's data directory instead. Receives the value of --initial-cluster. */
  readonly prepare?: (dataDir: string, cluster: string) => void;
}

/** The cluster of one side. */
export class BenchCluster {
  readonly side: Side;
  readonly #servers: Servers;
  readonly #cleanups: readonly (() => unknown)[];

  private constructor(side: Side, servers: Servers, cleanups: readonly (() => unknown)[]) {
    this.side = side;
    this.#servers = servers;
    this.#cleanups = cleanups;
  }

  static async start(side: Side, { members, directory, initialData, prepare }: BenchClusterOptions): Promise<BenchCluster> {
    const cleanups: (() => unknown)[] = [];
    const options = {
      directoryPrefix: path.join(directory, `${side.name}-`),
      flags: () => ["--quota-backend-bytes", String(2 ** 32)],
      prepare: prepare ?? ((data: string) => initialData !== undefined && cpSync(initialData, data, { recursive: true })),
    };
    try {
      const context = { after: (cleanup: () => unknown) => cleanups.push(cleanup) };
      return new BenchCluster(side, await Servers.start(context, side.program, members, options), cleanups);
    } catch (error) {
      await Promise.all(cleanups.map((cleanup) => cleanup()));
      throw error;
    }
  }

  /** Starts a cluster, passes it to `run`, and stops it. */
  static async with<T>(side: Side, options: BenchClusterOptions, run: (cluster: BenchCluster) => Promise<T>): Promise<T> {
    const cluster = await BenchCluster.start(side, options);
    try {
      return await run(cluster);
    } finally {
      await cluster.stop();
    }
  }

  /** Returns the client port of the leader. */
  async leaderPort(): Promise<number> {
    for (let attempt = 0; attempt < 100; attempt += 1) {
      for (const address of this.#servers.addresses) {
        const client = new RpcClient({ endpoints: [address] });
        try {
          if (isLeaderStatus(await client.unary(STATUS, new Uint8Array(0), { timeoutMs: 5_000 })))
            return Number(address.split(":")[1]);
        } finally {
          await client.close();
        }
      }
    }
    throw new Error(`the ${this.side.name} cluster has no leader`);
  }

  /** Calls `run` with a connection to the leader. */
  async withClient<T>(run: (client: RpcClient) => Promise<T>): Promise<T> {
    const client = new RpcClient({ endpoints: [`127.0.0.1:${await this.leaderPort()}`] });
    try {
      return await run(client);
    } finally {
      await client.close();
    }
  }

  /** The client address of the first member. */
  get address(): string {
    return this.#servers.addresses[0]!;
  }

  /** Resets the peak resident memory to the current value, and returns that. */
  resetPeakResidentMb(): number {
    for (const { child } of this.#servers.programs()) writeFileSync(`/proc/${child.pid}/clear_refs`, "5");
    return this.residentMb();
  }

  /** Returns the current or the peak resident memory of all members, in megabytes. */
  residentMb(field: "VmRSS" | "VmHWM" = "VmRSS"): number {
    return this.#servers.programs().reduce((sum, { child }) => {
      const kibibytes = new RegExp(`${field}:\\s+([0-9]+) kB`).exec(readFileSync(`/proc/${child.pid}/status`, "latin1"))?.[1];
      return sum + (Number(kibibytes) * 1024) / 1e6;
    }, 0);
  }

  /**
   * Returns the total CPU time of all members since startup, in milliseconds. It is summed per
   * thread because per-process time has only 10 ms resolution. Neither server ever exits a thread.
   */
  cpuMs(): number {
    const files = this.#servers
      .programs()
      .flatMap(({ child }) => readdirSync(`/proc/${child.pid}/task`).map((task) => `/proc/${child.pid}/task/${task}/schedstat`));
    return files.reduce((sum, file) => sum + Number.parseInt(readFileSync(file, "latin1"), 10) / 1e6, 0);
  }

  /** Kills the first member, and copies its data directory. */
  async killAndCopy(destination: string): Promise<void> {
    await this.#servers.stop(0, "SIGKILL");
    // The lock is a socket, which cannot be copied.
    cpSync(this.#servers.directories[0]!, destination, { recursive: true, filter: (file) => !file.endsWith(".sock") });
  }

  async stop(): Promise<void> {
    await Promise.all(this.#cleanups.map((cleanup) => cleanup()));
  }
}
