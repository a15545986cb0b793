/**
 * Starts a real etcd, or this engine's server, with the same flags. There are one or three members.
 * Each is a process with its data on the disk, and the system chooses its ports.
 */
import { spawnSync } from "node:child_process";
import { mkdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { RpcClient } from "../../rpc/index.ts";
import { Servers } from "../test/servers.ts";
import { isOfLeader, STATUS } from "./etcd-messages.ts";

export type Product = "etcd" | "d-engine";

export function isInstalled(): boolean {
  return (
    spawnSync("etcd", ["--version"], { stdio: "ignore" }).status === 0 &&
    spawnSync("h2load", ["--version"], { stdio: "ignore" }).status === 0
  );
}

/** Returns the version, for example "3.4.23" or "0.1.0". */
export function versionOf(product: Product): string {
  const [command, ...args] = commandOf(product);
  const { stdout } = spawnSync(command ?? "", [...args, "--version"], { encoding: "utf8" });
  return (
    /(?:etcd Version|d-engine):? ([0-9][^\s]*)/.exec(product === "etcd" ? stdout : stdout.replace(/etcd Version: .*/, ""))?.[1] ??
    "?"
  );
}

function commandOf(product: Product): string[] {
  return product === "etcd" ? ["etcd"] : [process.execPath, fileURLToPath(new URL("../../cli/main.js", import.meta.url))];
}

/** The cluster of one product. */
export class Peer {
  readonly product: Product;
  readonly #servers: Servers;
  readonly #ends: readonly (() => unknown)[];

  private constructor(product: Product, servers: Servers, ends: readonly (() => unknown)[]) {
    this.product = product;
    this.#servers = servers;
    this.#ends = ends;
  }

  static async start(product: Product, members: number, directory: string): Promise<Peer> {
    const ends: (() => unknown)[] = [];
    mkdirSync(directory, { recursive: true });
    const options = {
      directoryPrefix: path.join(directory, `${product}-`),
      flags: () => ["--quota-backend-bytes", String(2 ** 31)],
    };
    try {
      const context = { after: (end: () => unknown) => ends.push(end) };
      return new Peer(product, await Servers.start(context, product === "etcd" ? "etcd" : "ours", members, options), ends);
    } catch (error) {
      await Promise.all(ends.map((end) => end()));
      throw error;
    }
  }

  /** Returns the client port of the leader. */
  async leaderPort(): Promise<number> {
    for (let attempt = 0; attempt < 100; attempt += 1) {
      for (const address of this.#servers.addresses) {
        const client = new RpcClient({ endpoints: [address] });
        try {
          if (isOfLeader(await client.unary(STATUS, new Uint8Array(0), { timeoutMs: 5_000 })))
            return Number(address.split(":")[1]);
        } finally {
          await client.close();
        }
      }
    }
    throw new Error(`no member of ${this.product} leads`);
  }

  /** Returns the resident memory of all members, in bytes. */
  residentBytes(): number {
    return this.#servers.programs().reduce((sum, { child }) => {
      const kibibytes = /VmRSS:\s+([0-9]+) kB/.exec(readFileSync(`/proc/${child.pid}/status`, "latin1"))?.[1];
      return sum + Number(kibibytes) * 1024;
    }, 0);
  }

  async stop(): Promise<void> {
    await Promise.all(this.#ends.map((end) => end()));
  }
}
