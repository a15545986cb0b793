/** A cluster of three member processes, read and written through d-engine's own protocol. */
import { setTimeout as sleep } from "node:timers/promises";
import type { CliProcess } from "../../src/cli/test/processes.ts";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { bytes, text, WireClient, type CleanupScope } from "../../src/server/test/wire.ts";

const MEMBERS = 3;
const CLIENT_SERVICE = "d_engine.client.RaftClientService";
const LINEARIZABLE = 1;
/** Timeout for electing a leader or acknowledging a write. */
const RETRY_TIMEOUT_MS = 120_000;

/**
 * Returns one function per directory, which starts a member with its data there. The first
 * addresses are client addresses, one per member. The rest are free for the members to use.
 */
export type TrialProduct = (
  context: CleanupScope,
  addresses: readonly string[],
  directories: readonly string[],
) => readonly (() => CliProcess)[];

export class TrialMember {
  readonly address: string;
  readonly #launch: () => CliProcess;
  readonly #client: WireClient;
  #program: CliProcess | undefined;

  constructor(context: CleanupScope, address: string, launch: () => CliProcess) {
    this.address = address;
    this.#launch = launch;
    this.#client = new WireClient(context, address);
  }

  start(): void {
    this.#program = this.#launch();
  }

  pause(): void {
    this.#program?.child.kill("SIGSTOP");
  }

  resume(): void {
    this.#program?.child.kill("SIGCONT");
  }

  async kill(): Promise<void> {
    this.#program?.child.kill("SIGKILL");
    await this.#program?.exited;
  }

  /** Returns the leader's address according to this member. */
  async leaderAddress(): Promise<string | undefined> {
    const service = "d_engine.server.cluster.ClusterManagementService";
    const { nodes, current_leader_id } = await this.#client.call(service, "GetClusterMetadata", {}, { timeoutMs: 1_000 });
    return nodes.find(({ id }) => id === current_leader_id)?.address;
  }

  /** Returns whether the write was acknowledged. */
  async put(key: string, value: string): Promise<boolean> {
    const command = { insert: { key: bytes(key), value: bytes(value) } };
    try {
      const response = await this.#client.call(
        CLIENT_SERVICE,
        "HandleClientWrite",
        { client_id: 1, command },
        { timeoutMs: 5_000 },
      );
      return response.error === 0 && response.write_result?.succeeded === true;
    } catch {
      return false;
    }
  }

  /**
   * Performs a linearizable read. Returns "" if the key does not exist, or undefined if there was
   * no response.
   */
  async get(key: string): Promise<string | undefined> {
    const request = { client_id: 1, keys: [bytes(key)], consistency_policy: LINEARIZABLE } as const;
    try {
      const response = await this.#client.call(CLIENT_SERVICE, "HandleClientRead", request, { timeoutMs: 5_000 });
      if (response.error !== 0 || response.read_data === undefined) return undefined;
      return text(response.read_data.results[0]?.value ?? new Uint8Array(0));
    } catch {
      return undefined;
    }
  }
}

export class TrialCluster {
  readonly members: readonly TrialMember[];
  /** The leader that acknowledged the last write. */
  #writer: TrialMember | undefined;

  private constructor(members: readonly TrialMember[]) {
    this.members = members;
  }

  /** Starts one member per data directory. */
  static async start(context: CleanupScope, product: TrialProduct, directories: readonly string[]): Promise<TrialCluster> {
    const ports = await freePorts(MEMBERS * 2);
    const addresses = ports.map((port) => `127.0.0.1:${port}`);
    const launches = product(context, addresses, directories);
    const cluster = new TrialCluster(launches.map((launch, i) => new TrialMember(context, addresses[i]!, launch)));
    cluster.startAll();
    return cluster;
  }

  startAll(): void {
    for (const member of this.members) member.start();
  }

  async killAll(): Promise<void> {
    await Promise.all(this.members.map((member) => member.kill()));
  }

  /** Waits until all members except `paused` agree on a leader other than `paused`. */
  async leader(paused?: TrialMember): Promise<TrialMember> {
    const candidates = this.members.filter((member) => member !== paused);
    return retryUntilResult("no leader was elected", async () => {
      const reportedLeaders = await Promise.all(candidates.map((member) => member.leaderAddress().catch(() => undefined)));
      return candidates.find(({ address }) => reportedLeaders.every((other) => other === address));
    });
  }

  /** Retries a write on a leader other than `paused` until it is acknowledged. */
  async put(key: string, value: string, paused?: TrialMember): Promise<void> {
    await retryUntilResult("no write was acknowledged", async () => {
      if (this.#writer === undefined || this.#writer === paused) this.#writer = await this.leader(paused);
      if (await this.#writer.put(key, value)) return true;
      this.#writer = undefined;
      return undefined;
    });
  }
}

/** Retries until there is a result. */
export async function retryUntilResult<T>(failure: string, attempt: () => Promise<T | undefined>): Promise<T> {
  const deadline = performance.now() + RETRY_TIMEOUT_MS;
  while (performance.now() < deadline) {
    const result = await attempt();
    if (result !== undefined) return result;
    await sleep(20);
  }
  throw new Error(`${failure} after ${RETRY_TIMEOUT_MS / 1000} s`);
}
