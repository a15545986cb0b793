/** Three `d-engine serve` processes, whose peer connections and disks a test can break. */
import { existsSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { CliProcess } from "../../../src/cli/test/processes.ts";
import type { PeerNetworkFault } from "../../chaos/network.ts";
import { ProxyNetwork } from "../../chaos/proxy-network.ts";
import type { PreloadSetup } from "../../support/faulty/preload.ts";
import { repoUrl } from "../../support/paths.ts";
import { temporaryDirectory } from "../../support/temporary-directory.ts";
import { pollUntil } from "./poll.ts";

const NAMES = ["n1", "n2", "n3"];
/** Longer than any fault, so that a leader with this timeout never steps down by itself. */
const LONG_ELECTION_TIMEOUT_MS = 600_000;

/** One direction of the connections between two members. */
export type Direction = readonly [from: Member, to: Member];

export interface ClusterOptions {
  /** The CLI: dist/cli/main.js, or that of a mutant. */
  readonly cli: string;
  /** Whether the first member leads, and keeps its role without a quorum. */
  readonly pinsLeader: boolean;
}

interface MemberOptions {
  readonly context: TestContext;
  readonly cli: string;
  readonly network: ProxyNetwork;
  readonly flags: readonly string[];
  readonly onCrash: (error: Error) => void;
}

/** The parts of etcd's JSON messages that are used here. */
interface Status {
  readonly header: { readonly member_id: string };
  readonly leader?: string;
}
interface MemberList {
  readonly members: readonly { readonly ID: string; readonly name?: string; readonly isLearner?: boolean }[];
}

export class Member {
  readonly name: string;
  readonly dataDir: string = path.join(temporaryDirectory(), "data");
  readonly clientAddress: string;
  readonly peerUrl: string;
  readonly #options: MemberOptions;
  #process: CliProcess | undefined;
  #mayExit = false;

  constructor(name: string, options: MemberOptions) {
    const { clientAddress, peer } = options.network.endpointOf(name);
    this.name = name;
    this.clientAddress = clientAddress;
    this.peerUrl = `http://${peer.listen}`;
    this.#options = options;
  }

  /** Starts the process, without waiting for it to be ready. `flags` are needed only with an empty data directory. */
  start(flags: readonly string[] = []): void {
    const { context, cli, network, onCrash } = this.#options;
    // A schedule may still be running after its test has failed.
    context.signal.throwIfAborted();
    const preload = repoUrl("test/support/faulty/preload.ts");
    const setup: PreloadSetup = { dataDir: this.dataDir, routes: network.endpointOf(this.name).routes };
    preload.searchParams.set("setup", JSON.stringify(setup));
    const args = [
      "serve",
      `--name=${this.name}`,
      `--data-dir=${this.dataDir}`,
      `--listen-client-urls=http://${this.clientAddress}`,
      `--listen-peer-urls=${this.peerUrl}`,
      "--auto-compaction-retention=0",
      "--server-threads=1",
      ...this.#options.flags,
      ...flags,
    ];
    const program = new CliProcess(context, args, { command: [process.execPath, "--import", preload.href, cli] });
    this.#process = program;
    this.#mayExit = false;
    void program.exited.then((status) => {
      if (!this.#mayExit) onCrash(new Error(`${this.name} exited with ${status}:\n${program.stderr}`));
    });
  }

  async waitUntilReady(): Promise<void> {
    await this.#process!.waitForOutput(/ready to serve client requests/);
  }

  /** Declares that an exit of the current process is not a crash. */
  allowExit(): void {
    this.#mayExit = true;
  }

  signal(signal: NodeJS.Signals): void {
    this.#process?.child.kill(signal);
  }

  async kill(): Promise<void> {
    this.allowExit();
    this.signal("SIGKILL");
    await this.#process?.exited;
  }

  async wipe(): Promise<void> {
    await this.kill();
    rmSync(this.dataDir, { recursive: true });
  }

  /** Makes the disk hang, until releaseDisk(), just before it writes anything that contains `text`. */
  holdDiskAt(text: string): void {
    writeFileSync(`${this.dataDir}.fault`, `held ${text}`);
  }

  /** Whether the disk has reached the write that holdDiskAt() described. */
  get isDiskHeld(): boolean {
    return existsSync(`${this.dataDir}.held`);
  }

  releaseDisk(): void {
    for (const suffix of ["fault", "held"]) rmSync(`${this.dataDir}.${suffix}`, { force: true });
  }

  /** Calls etcd's JSON gateway. Returns undefined if the call fails. */
  async call<Response>(method: string, request: object = {}): Promise<Response | undefined> {
    try {
      const response = await fetch(`http://${this.clientAddress}/v3/${method}`, {
        method: "POST",
        body: JSON.stringify(request),
      });
      const body = (await response.json()) as Response;
      return response.ok ? body : undefined;
    } catch {
      return undefined;
    }
  }
}

export class Cluster {
  readonly members: readonly Member[];
  /** Rejects as soon as a member exits by itself. */
  readonly crashed: Promise<never>;
  readonly #network: ProxyNetwork;
  readonly #pinsLeader: boolean;

  static async create(context: TestContext, options: ClusterOptions): Promise<Cluster> {
    const cluster = new Cluster(context, await ProxyNetwork.open(NAMES), options);
    context.after(() => cluster.close());
    return cluster;
  }

  private constructor(context: TestContext, network: ProxyNetwork, { cli, pinsLeader }: ClusterOptions) {
    let onCrash!: (error: Error) => void;
    this.crashed = new Promise((_, reject) => (onCrash = reject));
    this.#network = network;
    this.#pinsLeader = pinsLeader;
    this.members = NAMES.map((name, position) => {
      const flags = pinsLeader && position === 0 ? [`--election-timeout=${LONG_ELECTION_TIMEOUT_MS}`] : [];
      return new Member(name, { context, cli, network, flags, onCrash });
    });
  }

  /** The flag with which the members bootstrap the cluster. */
  get initialCluster(): string {
    return `--initial-cluster=${this.members.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(",")}`;
  }

  async start(): Promise<void> {
    for (const member of this.members) member.start([this.initialCluster]);
    await Promise.all(this.members.map((member) => member.waitUntilReady()));
    if (this.#pinsLeader) await this.moveLeader(this.members[0]!);
  }

  async waitForLeader(): Promise<Member> {
    let leader: Member | undefined;
    await pollUntil(async () => {
      const statuses = await Promise.all(this.members.map((member) => member.call<Status>("maintenance/status")));
      leader = this.members[statuses.findIndex((status) => status !== undefined && status.leader === status.header.member_id)];
      return leader !== undefined;
    });
    return leader!;
  }

  async moveLeader(target: Member): Promise<void> {
    await pollUntil(async () => {
      const leader = await this.waitForLeader();
      if (leader === target) return true;
      const status = await target.call<Status>("maintenance/status");
      await leader.call("maintenance/transfer-leadership", { targetID: status?.header.member_id });
      return false;
    });
  }

  /** Removes a member from the configuration. Its process may then exit. */
  async remove(member: Member): Promise<void> {
    member.allowExit();
    const other = this.othersOf(member)[0]!;
    await pollUntil(async () => {
      const list = await other.call<MemberList>("cluster/member/list", { linearizable: true });
      const record = list?.members.find(({ name }) => name === member.name);
      if (record !== undefined) await other.call("cluster/member/remove", { ID: record.ID });
      return list !== undefined && record === undefined;
    });
  }

  /** Waits until a member that has joined is ready, and all three vote again. */
  async waitForPromotion(member: Member): Promise<void> {
    await member.waitUntilReady();
    await pollUntil(async () => {
      const list = await member.call<MemberList>("cluster/member/list", { linearizable: true });
      return list?.members.length === NAMES.length && list.members.every(({ isLearner }) => isLearner !== true);
    });
  }

  othersOf(member: Member): readonly Member[] {
    return this.members.filter((other) => other !== member);
  }

  /** Returns both directions between a member and each of the others. */
  directionsOf(member: Member): readonly Direction[] {
    return this.othersOf(member).flatMap((other): Direction[] => [
      [member, other],
      [other, member],
    ]);
  }

  /** Injects a network fault in these directions while `during` runs. */
  withFault(fault: PeerNetworkFault, directions: readonly Direction[], during: () => Promise<void>): Promise<void> {
    const names = directions.map(([from, to]) => [from.name, to.name] as const);
    return this.#network.withFault(fault, names, during);
  }

  async close(): Promise<void> {
    await Promise.all(this.members.map((member) => member.kill()));
    await this.#network.close();
  }
}
