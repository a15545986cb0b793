/**
 * Logs what a member is waiting for until its cluster is bootstrapped. It lists the missing members
 * every few seconds, and warns once about each member that has or expects a different cluster. It
 * only reports and decides nothing.
 */
import type { Timer } from "../../host/clock.ts";
import type { NodeContext } from "../context/node-context.ts";
import { FOUNDING_LIST_MAX, foundingText } from "./founding-list.ts";

const TELL_MS = 5_000;
const WHY_ALL =
  "unlike in etcd, a majority is not enough: the cluster first records the data directory of every initial member, so that one that loses its disk can never vote as if it were new. To start without a member, remove it from the list and add it later";
/** Maximum number of warnings about mismatched lists. */
const TOLD_MAX = 2 * FOUNDING_LIST_MAX;

export class FoundingReport {
  readonly #context: NodeContext;
  readonly #log: (level: "info" | "warn", message: string, fields: Readonly<Record<string, string>>) => void;
  readonly #told = new Set<string>();
  #timer: Timer | undefined;

  constructor(context: NodeContext) {
    this.#context = context;
    this.#log = (level, message, fields) => context.post({ kind: "log", level, message, fields });
  }

  /** Starts reporting. `waitsFor` describes what this member is waiting for. */
  begin(waitsFor: () => string): void {
    const next = (): void => {
      this.#timer = this.#context.environment.clock.setTimer(TELL_MS, () => {
        this.#tell(waitsFor());
        next();
      });
    };
    next();
  }

  /** Stops reporting, because the cluster is bootstrapped or the node is stopping. */
  end(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  #tell(waitsFor: string): void {
    const members = foundingText(this.#context.identity.bootstrap ?? {});
    this.#log("info", "waiting for all initial members to bootstrap the cluster", { waitsFor, members, why: WHY_ALL });
    this.#context.wake();
  }

  /** Reports that this member and the rest of its list, if any, have bootstrapped the cluster. */
  onFounded(): void {
    const { name, clusterId: cluster, bootstrap, restored } = this.#context.identity;
    const content = restored === undefined ? "empty" : "restored from a backup";
    const members = bootstrap === undefined ? name : foundingText(bootstrap);
    this.#log("info", `bootstrapped a new cluster: ${content}`, { name, cluster, members });
  }

  /** Reports a peer that belongs to, or is waiting for, a different cluster. */
  onOtherCluster(name: string, reason: string, error?: string): void {
    const isFounded = this.#context.raft !== undefined;
    const message = isFounded ? "peer belongs to a different cluster" : "peer has a different bootstrap list or backup";
    this.#warnOnce(message, name, reason, error);
  }

  /** Reports a peer whose cluster knows this member with a different data directory. */
  onLost(name: string, reason: string): void {
    this.#warnOnce("peer rejected this member: it has recorded a different data directory", name, reason);
  }

  #warnOnce(message: string, other: string, reason: string, error?: string): void {
    const { name, bootstrap } = this.#context.identity;
    const key = `${other} ${reason}`;
    if (this.#told.has(key) || this.#told.size >= TOLD_MAX) return;
    this.#told.add(key);
    const members = bootstrap === undefined ? {} : { members: foundingText(bootstrap) };
    this.#log("warn", message, { name, ...members, other, otherSays: reason, ...(error === undefined ? {} : { error }) });
    this.#context.wake();
  }
}
