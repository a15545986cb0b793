/**
 * A cluster of etcd or of d-engine with default settings, whose members can be killed and added. Its
 * peer connections may run through proxies that shape the link between each pair of members.
 */
import { once } from "node:events";
import { mkdtempSync, readdirSync, readFileSync, readlinkSync, rmSync } from "node:fs";
import { connect, createServer, type Socket } from "node:net";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { RpcClient } from "../../src/rpc/index.ts";
import type { CleanupScope } from "../../src/server/test/wire.ts";
import type { Side } from "./bench-cluster.ts";
import { isLeaderStatus, STATUS } from "./etcd-messages.ts";
import { ShapedLink, type LinkShape } from "./shaped-link.ts";
import { retryUntilResult } from "./trial-cluster.ts";

export interface NetworkMember {
  readonly name: string;
  readonly clientPort: number;
  readonly peerPort: number;
  /** Where the others dial this member: its proxy, if it has one. */
  readonly peerUrl: string;
  program?: CliProcess;
  client?: RpcClient;
}

const toUrl = (port: number): string => `http://127.0.0.1:${port}`;

export class NetworkCluster {
  readonly members: NetworkMember[] = [];
  /** Returns the shape of the link between two members. It may be replaced at any time. */
  shape: (a: NetworkMember, b: NetworkMember) => LinkShape = () => ({ roundTripMs: 0 });
  readonly #side: Side;
  readonly #scope: CleanupScope;
  readonly #directory: string;
  readonly #isShaped: boolean;
  readonly #links = new Map<string, ShapedLink>();
  #created = 0;

  constructor(scope: CleanupScope, side: Side, options: { readonly directoryPrefix: string; readonly isShaped: boolean }) {
    this.#side = side;
    this.#scope = scope;
    this.#isShaped = options.isShaped;
    this.#directory = mkdtempSync(options.directoryPrefix);
    scope.after(async () => {
      await Promise.all(this.members.map((member) => this.kill(member)));
      rmSync(this.#directory, { recursive: true, force: true });
    });
  }

  async bootstrap(count: number): Promise<void> {
    for (let i = 0; i < count; i++) await this.createMember();
    await Promise.all(this.members.map((member) => this.start(member)));
  }

  /** Assigns a new member its addresses, without starting it. */
  async createMember(): Promise<NetworkMember> {
    const [clientPort = 0, peerPort = 0, proxyPort = 0] = await freePorts(3);
    const member = { name: `n${++this.#created}`, clientPort, peerPort, peerUrl: toUrl(this.#isShaped ? proxyPort : peerPort) };
    this.members.push(member);
    if (!this.#isShaped) return member;
    const proxy = createServer({ noDelay: true, allowHalfOpen: true }, (socket) => void this.#relay(socket, member));
    this.#scope.after(() => void proxy.close());
    await once(proxy.listen(proxyPort, "127.0.0.1"), "listening");
    return member;
  }

  /** Starts a member's process, and waits until it serves clients. */
  async start(member: NetworkMember): Promise<void> {
    await this.launch(member, "new").waitForOutput(/ready to serve client requests/);
    member.client = new RpcClient({ endpoints: [`127.0.0.1:${member.clientPort}`] });
  }

  launch(member: NetworkMember, clusterState: "new" | "existing"): CliProcess {
    const { name, clientPort, peerPort, peerUrl } = member;
    const args = Object.entries({
      name,
      "data-dir": path.join(this.#directory, name),
      "listen-client-urls": toUrl(clientPort),
      "advertise-client-urls": toUrl(clientPort),
      "listen-peer-urls": toUrl(peerPort),
      "initial-advertise-peer-urls": peerUrl,
      "initial-cluster": this.members.map((other) => `${other.name}=${other.peerUrl}`).join(","),
      "initial-cluster-state": clusterState,
    }).map(([flag, value]) => `--${flag}=${value}`);
    const { name: side, program } = this.#side;
    const command = side === "etcd" ? [program] : [process.execPath, program, "serve", "--peer-insecure"];
    member.program = new CliProcess(this.#scope, args, { command });
    return member.program;
  }

  async kill({ program, client }: NetworkMember): Promise<void> {
    program?.child.kill("SIGKILL");
    await Promise.all([program?.exited, client?.close()]);
  }

  leader(): Promise<NetworkMember> {
    return retryUntilResult(`${this.#side.name} elected no leader`, async () => {
      for (const member of this.members) {
        const status = await member.client?.unary(STATUS, new Uint8Array(0), { timeoutMs: 5_000 }).catch(() => undefined);
        if (status !== undefined && isLeaderStatus(status)) return member;
      }
      return undefined;
    });
  }

  async #relay(inbound: Socket, to: NetworkMember): Promise<void> {
    inbound.on("error", () => {});
    const from = this.#findDialer(inbound);
    if (from === undefined) return void inbound.destroy();
    // TCP's handshake takes one round trip.
    await sleep(this.shape(from, to).roundTripMs);
    const outbound = connect({ port: to.peerPort, host: "127.0.0.1", noDelay: true, allowHalfOpen: true }).on("error", () => {});
    await Promise.race([this.#link(from, to).relay(inbound, outbound), this.#link(to, from).relay(outbound, inbound)]);
    inbound.destroySoon();
    outbound.destroySoon();
  }

  #link(from: NetworkMember, to: NetworkMember): ShapedLink {
    const key = `${from.name}>${to.name}`;
    if (!this.#links.has(key)) this.#links.set(key, new ShapedLink(() => this.shape(from, to)));
    return this.#links.get(key)!;
  }

  /** Returns the member whose process owns the other end of a loopback connection. */
  #findDialer({ remotePort = 0, localPort = 0 }: Socket): NetworkMember | undefined {
    const hex = (port: number): string => `0100007F:${port.toString(16).toUpperCase().padStart(4, "0")}`;
    const line = readFileSync("/proc/net/tcp", "latin1")
      .split("\n")
      .find((row) => row.includes(`${hex(remotePort)} ${hex(localPort)}`));
    const socket = `socket:[${line?.trim().split(/ +/)[9]}]`;
    return this.members.find(({ program }) => program !== undefined && openFiles(program.child.pid!).includes(socket));
  }
}

function openFiles(pid: number): readonly string[] {
  // The process may exit, or close a file, at any time.
  const orNothing = (read: () => readonly string[]): readonly string[] => {
    try {
      return read();
    } catch {
      return [];
    }
  };
  return orNothing(() => readdirSync(`/proc/${pid}/fd`)).flatMap((fd) =>
    orNothing(() => [readlinkSync(`/proc/${pid}/fd/${fd}`)]),
  );
}
