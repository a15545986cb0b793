/**
 * Logs what a member is waiting for until its cluster is bootstrapped. It lists the missing members
 * every few seconds, and warns once about each member that has or expects a different cluster. It
 * only reports and decides nothing.
 */
import type { Timer } from "../../../host/time/clock.ts";
import type { NodeContext } from "../../context/node-context.ts";
import { formatBootstrapList } from "../identity/bootstrap-list.ts";
import { MEMBERS_MAX } from "../../../core/limits.ts";
import { BOOTSTRAP_LOG_INTERVAL_MS } from "../../limits.ts";

/** Maximum number of warnings about mismatched bootstrap lists: two per possible initial member. */
const BOOTSTRAP_WARNINGS_MAX = 2 * MEMBERS_MAX;
const ALL_MEMBERS_REASON =
  "unlike in etcd, a majority is not enough: the cluster first records the data directory of every initial member, " +
  "so that one that loses its disk can never vote as if it were new. " +
  "To start without a member, remove it from the list and add it later";

export class BootstrapLogger {
  readonly #context: NodeContext;
  readonly #warned = new Set<string>();
  #timer: Timer | undefined;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  /** Starts reporting. `waitsFor` describes what this member is waiting for. */
  start(waitsFor: () => string): void {
    const { clock } = this.#context.environment;
    this.#timer = clock.setTimer(BOOTSTRAP_LOG_INTERVAL_MS, () => {
      const { identity, log, wake } = this.#context;
      const fields = { waitsFor: waitsFor(), members: formatBootstrapList(identity.bootstrap ?? {}), reason: ALL_MEMBERS_REASON };
      log("info", "waiting for all initial members to bootstrap the cluster", fields);
      wake();
      this.start(waitsFor);
    });
  }

  /** Stops reporting, because the cluster is bootstrapped or the node is stopping. */
  stop(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  /** Reports that this member and the rest of its list, if any, have bootstrapped the cluster. */
  onBootstrapped(): void {
    const { name, clusterId: cluster, bootstrap, restored } = this.#context.identity;
    const content = restored === undefined ? "empty" : "restored from a backup";
    const members = bootstrap === undefined ? name : formatBootstrapList(bootstrap);
    this.#context.log("info", `bootstrapped a new cluster: ${content}`, { name, cluster, members });
  }

  /** Reports a peer that belongs to, or is waiting for, a different cluster. */
  onClusterMismatch(name: string, reason: string, error?: string): void {
    const isBootstrapped = this.#context.raft !== undefined;
    const message = isBootstrapped ? "peer belongs to a different cluster" : "peer has a different bootstrap list or backup";
    this.#warnOnce(message, name, reason, error);
  }

  /** Reports a peer whose cluster knows this member with a different data directory. */
  onDataDirectoryMismatch(name: string, reason: string): void {
    this.#warnOnce("peer rejected this member: it has recorded a different data directory", name, reason);
  }

  #warnOnce(message: string, peer: string, reason: string, error?: string): void {
    const { name, bootstrap } = this.#context.identity;
    const key = `${peer} ${reason}`;
    if (this.#warned.has(key) || this.#warned.size >= BOOTSTRAP_WARNINGS_MAX) return;
    this.#warned.add(key);
    const members = bootstrap === undefined ? {} : { members: formatBootstrapList(bootstrap) };
    this.#context.log("warn", message, { name, ...members, other: peer, peerReason: reason, ...(error && { error }) });
    this.#context.wake();
  }
}
