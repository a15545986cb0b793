/**
 * Tells the application's log what a member waits for while its cluster is not founded yet. Every
 * few seconds it names the missing members. It also reports, once for each, members that have or
 * want another cluster. It decides nothing.
 */
import type { Timer } from "../../host/clock.ts";
import type { NodeContext } from "../context/node-context.ts";
import { FOUNDING_LIST_MAX, foundingText } from "./founding-list.ts";

const TELL_MS = 5_000;
const WHY_ALL =
  "unlike in etcd, a majority is not enough: the cluster first records the data directory of every initial member, so that " +
  "one that loses its disk can never vote as if it were new. To start without a member, leave it out of the list and add it later";
/** The most reports of other lists. More are not written. */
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

  /** The cluster is not founded yet. `waitsFor` says for people what this member waits for. */
  begin(waitsFor: () => string): void {
    const next = (): void => {
      this.#timer = this.#context.environment.clock.setTimer(TELL_MS, () => {
        this.#tell(waitsFor());
        next();
      });
    };
    next();
  }

  /** The cluster is founded, or the node ends. */
  end(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  #tell(waitsFor: string): void {
    const members = foundingText(this.#context.identity.bootstrap ?? {});
    this.#log("info", "waits for its cluster, which is founded once all its members are up", { waitsFor, members, why: WHY_ALL });
    this.#context.wake();
  }

  /** The cluster is founded by this member and the others of its list, if there are any. */
  onFounded(): void {
    const { name, clusterId: cluster, bootstrap, restored } = this.#context.identity;
    const content = restored === undefined ? "it is empty" : "it has the data of a backup";
    const members = bootstrap === undefined ? name : foundingText(bootstrap);
    this.#log("info", `a new cluster was founded: ${content}`, { name, cluster, members });
  }

  /** Another member has another cluster than this one, or waits for another one. */
  onOtherCluster(name: string, reason: string, error?: string): void {
    const isFounded = this.#context.raft !== undefined;
    const message = isFounded
      ? "a member of another cluster was met"
      : "another member was given another founding list or another backup";
    this.#warnOnce(message, name, reason, error);
  }

  /** Another member has a cluster that knows this one with another data directory. */
  onLost(name: string, reason: string): void {
    this.#warnOnce("another member refuses this one, and knows it with another data directory", name, reason);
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
