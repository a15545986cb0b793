/**
 * Runs one server or a cluster as on-disk processes, passing the same flags to etcd and this
 * server. They can be stopped, killed and restarted with the same data. When the test ends, they
 * are stopped and their data is deleted.
 */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { CliProcess } from "../../cli/test/processes.ts";
import { freePorts } from "../../host/network/node-free-ports.ts";
import type { CleanupScope } from "./wire.ts";

/** The signal used to stop a server. */
export type StopSignal = "SIGTERM" | "SIGKILL";

export interface ServersOptions {
  /** Names the members, which are numbered from 0. Default: n1, n2 and so on. */
  readonly nameOf?: (member: number) => string;
  /** Returns extra flags for the named member. Default: short timeouts, for a quick election. */
  readonly flags?: (name: string) => readonly string[];
  /** Returns the environment variables of the named member, if the program is "ours". */
  readonly environment?: (name: string) => Readonly<Record<string, string>>;
  /** Which listeners use HTTPS. Default: none. */
  readonly tls?: "members" | "clients" | "members and clients";
  /** Path prefix of the directory that holds all data. */
  readonly directoryPrefix?: string;
  /** Called before startup with each data directory and the member list. */
  readonly prepare?: (dataDirectory: string, cluster: string) => unknown;
}

/** The members of one cluster. */
export class Servers {
  /** Each member's client address, without the scheme. */
  readonly addresses: readonly string[];
  /** Each member's data directory. */
  readonly directories: readonly string[];
  readonly #launch: (member: number) => CliProcess;
  readonly #running: (CliProcess | undefined)[] = [];

  private constructor(addresses: readonly string[], directories: readonly string[], launch: (member: number) => CliProcess) {
    this.addresses = addresses;
    this.directories = directories;
    this.#launch = launch;
  }

  /**
   * Starts a cluster of `count` members and waits until all are ready. `program` is "ours", the
   * main.js of a build of this package, or an etcd binary.
   */
  static async start(context: CleanupScope, program: string, count: number, options: ServersOptions = {}): Promise<Servers> {
    const { flags = () => ["--heartbeat-interval", "50", "--election-timeout", "500"], tls, prepare } = options;
    const { nameOf = (member) => `n${member + 1}` } = options;
    const parent = mkdtempSync(options.directoryPrefix ?? path.join(tmpdir(), "servers-"));
    const addresses = (await freePorts(count * 2)).map((port) => `127.0.0.1:${port}`);
    const peers = addresses.splice(count).map((address) => `${tls?.includes("members") ? "https" : "http"}://${address}`);
    const clients = addresses.map((address) => `${tls?.includes("clients") ? "https" : "http"}://${address}`);
    const cluster = peers.map((peer, i) => `${nameOf(i)}=${peer}`).join(",");
    const directories = addresses.map((_, i) => path.join(parent, nameOf(i)));
    const servers = new Servers(addresses, directories, (i) => {
      const [name, client, peer] = [nameOf(i), clients[i]!, peers[i]!];
      const args = [
        "--name",
        name,
        "--data-dir",
        directories[i]!,
        "--listen-client-urls",
        client,
        "--advertise-client-urls",
        client,
      ];
      args.push("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", cluster, ...flags(name));
      if (program.endsWith(".js")) return new CliProcess(context, ["serve", ...args], { command: [process.execPath, program] });
      return program === "ours"
        ? new CliProcess(context, ["serve", ...args], { environment: options.environment?.(name) ?? {} })
        : new CliProcess(context, args, { command: [program] });
    });
    context.after(async () => {
      await Promise.all(directories.map((_, i) => servers.stop(i, "SIGKILL")));
      rmSync(parent, { recursive: true, force: true });
    });
    for (const directory of directories) prepare?.(directory, cluster);
    await Promise.all(directories.map((_, i) => servers.start(i)));
    return servers;
  }

  /** Starts a member and resolves when it reports ready. Rejects if it exits first. */
  async start(member: number): Promise<void> {
    if (this.#running[member] !== undefined) return;
    this.#running[member] = this.#launch(member);
    await this.#running[member].waitForOutput(/ready to serve client requests/);
  }

  async stop(member: number, signal: StopSignal): Promise<void> {
    const running = this.#running[member];
    this.#running[member] = undefined;
    running?.child.kill(signal);
    await running?.exited;
  }

  isRunning(member: number): boolean {
    return this.#running[member] !== undefined;
  }

  /** Returns the running processes. */
  programs(): readonly CliProcess[] {
    return this.#running.filter((running) => running !== undefined);
  }
}

/**
 * Starts a real single-member etcd with default timeouts, and resolves with its address. It stops
 * when the test ends.
 */
export async function startEtcd(context: CleanupScope, program = "etcd"): Promise<string> {
  return (await Servers.start(context, program, 1, { flags: () => [] })).addresses[0]!;
}
