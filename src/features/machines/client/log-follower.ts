/**
 * Keeps this process's replica up to date: it loads the snapshot, replays the tail, and then watches the log.
 *
 * A replica is *stuck* if it cannot apply an entry as the others did, because it lacks the code or has diverged. It is then
 * discarded. If loading it again ends the same way, the process asks the others for a snapshot beyond that entry.
 */
import type { KeyValue, Revision } from "../../../client/kv.ts";
import { EngineError, incompatibleError, invalidArgument, messageOf } from "../../../errors.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import { MACHINE_BACKOFF_MS_MAX, MACHINE_BACKOFF_MS_MIN } from "../limits.ts";
import type { CommandFeed } from "./command-feed.ts";
import { DeterminismChecker } from "./determinism-checker.ts";
import type { MachineOutcome } from "./idempotency-table.ts";
import { corruptMachineError, decodeLogEntry, type DecodedEntry, type MachineLogEntry } from "./machine-format.ts";
import { digestOf, MachineReplica, type ReplicaSnapshot } from "./machine-replica.ts";
import type { MachineRuntime } from "./machine-runtime.ts";
import { readStoredMachine } from "./machine-snapshots.ts";
import type { ProcessRegistry } from "./process-registry.ts";

/** Applying yields to the event loop after this long. */
const APPLY_SLICE_MS = 10;
/** Reading the clock costs a tenth as much as a fast command. */
const COMMANDS_PER_CLOCK_READ = 8;
/** About what an entry's key and the write of the head take in the store. */
const ENTRY_OVERHEAD_BYTES = 256;
/** A retry is unlikely to come later than this. */
const IDEMPOTENCY_WARNING_MS = 60_000;

type Entry<Kind> = MachineLogEntry & { readonly kind: Kind };

export interface FollowerListener {
  takeDecoded(key: string): DecodedEntry | undefined;
  /** Returns whether this process has sent the entry, and waits for its outcomes. */
  awaitsEntry(key: string): boolean;
  /** `outcomes` is undefined if the entry had no effect, because it was made for another version. */
  onOwnEntry(outcomes: readonly MachineOutcome[] | undefined): void;
  onApplied(revision: Revision): void;
  /** Called when `serving` or `problem` has changed. */
  onStatus(): void;
}

export interface AppliedCheck {
  readonly revision: Revision;
  readonly digest: string;
  readonly encodeMs: number;
  /** The follower's `applyMs`, and the clock, after the check. */
  readonly applyMs: number;
  readonly at: number;
}

class StuckError extends Error {
  readonly problem: EngineError;
  /** A snapshot at or after this revision gets the process past the problem. */
  readonly needsRevision: Revision;

  constructor(problem: EngineError, needsRevision: Revision) {
    super(problem.message);
    this.problem = problem;
    this.needsRevision = needsRevision;
  }
}

export class LogFollower {
  /** Undefined until the tail has been replayed. */
  replica: MachineReplica | undefined;
  /** The replica, if this process also has the rules of its version. */
  serving: MachineReplica | undefined;
  /** Why this process does not serve. Undefined if it does, or is merely loading. */
  problem: EngineError | undefined;
  /** Whether loading again has not solved the problem, or would not. */
  needsHelp = false;
  /** Whether to ignore recorded digests and unknown commands. */
  acceptsDivergence = false;
  /** The last entry with commands, the last check that got a verdict, and the last entry that needs a snapshot. */
  readonly last: Record<"commands" | "verified" | "milestone", Revision> = { commands: 0, verified: 0, milestone: 0 };
  lastCheck: AppliedCheck | undefined;
  /** When this process last computed a digest of the whole state. */
  stateCheckedAt: number = Number.NEGATIVE_INFINITY;
  /** The total time spent applying entries. */
  applyMs = 0;
  /** Set by the process that has appended the check with this key, to get a snapshot at its position. */
  capture: { readonly key: string; snapshot?: ReplicaSnapshot; error?: unknown } | undefined;
  readonly #runtime: MachineRuntime;
  readonly #registry: ProcessRegistry;
  readonly #feed: CommandFeed;
  readonly #listener: FollowerListener;
  readonly #checker: DeterminismChecker | undefined;
  #sliceStartedAt = 0;
  /** The time spent applying since this last yielded. One batch of a watch can have many entries. */
  #unyieldedMs = 0;
  #backoffMs = 0;

  constructor(runtime: MachineRuntime, registry: ProcessRegistry, feed: CommandFeed, listener: FollowerListener) {
    const { awaitClockTick } = runtime.host;
    this.#runtime = runtime;
    this.#registry = registry;
    this.#feed = feed;
    this.#listener = listener;
    this.#checker = awaitClockTick && new DeterminismChecker(runtime.code.name, awaitClockTick);
  }

  start(): void {
    void this.#runtime.repeat(() => this.#step());
  }

  async #step(): Promise<void> {
    const { host, stopped, waits } = this.#runtime;
    const startedAt = host.clock.now();
    try {
      await this.#follow();
    } catch (error) {
      const wasLive = this.replica !== undefined;
      this.replica = undefined;
      if (!(error instanceof StuckError)) {
        this.#setStatus(this.problem);
        throw error;
      }
      const { problem, needsRevision } = error;
      if (this.problem?.code !== problem.code) {
        if (problem.code === "UNAVAILABLE") this.#runtime.counts.divergences++;
        this.#runtime.report(problem);
      }
      this.needsHelp = !wasLive || problem.code === "INCOMPATIBLE";
      this.#setStatus(problem, this.needsHelp ? needsRevision : undefined);
      const wasStable = host.clock.now() - startedAt > MACHINE_BACKOFF_MS_MAX;
      this.#backoffMs = nextBackoff(wasStable ? 0 : this.#backoffMs, MACHINE_BACKOFF_MS_MIN, MACHINE_BACKOFF_MS_MAX);
      await stopped.sleep(host.clock, this.#backoffMs);
      stopped.throwIfCancelled();
      if (this.needsHelp) await waits.until(() => (this.#registry.manifest?.revision ?? 0) >= needsRevision);
      this.needsHelp = false;
    }
  }

  #setStatus(problem: EngineError | undefined, needsRevision?: Revision): void {
    this.problem = problem;
    this.serving = problem === undefined ? this.replica : undefined;
    const status = this.serving !== undefined ? "serving" : this.needsHelp ? "stuck" : "loading";
    this.#registry.update({ status, needsRevision, vote: this.#vote });
    this.#listener.onStatus();
    this.#runtime.waits.notify();
  }

  get #vote(): Pick<AppliedCheck, "revision" | "digest"> | undefined {
    return this.replica && this.lastCheck && { revision: this.lastCheck.revision, digest: this.lastCheck.digest };
  }

  /** A replica that lacks the rules of its version can still be upgraded, as long as no command arrives first. */
  #serveIfPossible({ rules, position }: MachineReplica): void {
    this.needsHelp = rules === undefined;
    this.#setStatus(rules === undefined ? this.#missingVersionError(position.version) : undefined);
  }

  async #follow(): Promise<void> {
    const { log, stopped } = this.#runtime;
    const { replica, revision } = await this.#load();
    this.replica = replica;
    this.#feed.reset("reloaded", replica.position.revision);
    this.#serveIfPossible(replica);
    const options = { fromRevision: revision + 1, only: "puts", progressMs: 0, signal: stopped.signal } as const;
    for await (const batch of log.client.watch({ prefix: log.keys.log }, options)) {
      if (batch.kind !== "events") continue;
      for (const event of batch.events) {
        const applying = event.kind === "put" ? this.#apply(replica, event.kv) : undefined;
        if (applying !== undefined) await applying;
      }
    }
    stopped.throwIfCancelled();
  }

  async #load(): Promise<{ readonly replica: MachineReplica; readonly revision: Revision }> {
    const { code, log, stopped, counts } = this.#runtime;
    const { revision, snapshot, tail, entries } = await readStoredMachine(log, stopped.signal);
    const { version, revision: position } = snapshot.position;
    if (version > code.newest.version) throw this.#newerVersionError(version);
    if (!code.versions.has(version) && !code.versions.has(version + 1))
      throw new StuckError(this.#missingVersionError(version), position + 1);
    let replica: MachineReplica;
    try {
      replica = new MachineReplica(code, snapshot, this.#checker);
    } catch (error) {
      const message = `machine ${code.name} cannot decode its snapshot (${messageOf(error)}); a new codec needs a new version`;
      throw incompatibleError(`${message}, whose previous has the old one`, "machine codec", `version ${version}`, "another");
    }
    counts.loads++;
    Object.assign(this.last, { commands: 0, verified: 0, milestone: 0 });
    this.lastCheck = undefined;
    for (const kv of tail) await this.#apply(replica, kv);
    if (replica.position.entries !== entries)
      throw corruptMachineError(log.keys, `${entries} log entries`, String(replica.position.entries));
    return { replica, revision };
  }

  /** Returns a promise only if it has to yield to the event loop. */
  #apply(replica: MachineReplica, kv: KeyValue): Promise<void> | undefined {
    const steps = this.#applyInSteps(replica, kv);
    return this.#runSlice(steps) ? undefined : this.#runRemainingSlices(steps);
  }

  /** Returns whether the steps are done. */
  #runSlice(steps: Iterator<void>): boolean {
    this.#runtime.stopped.throwIfCancelled();
    const { clock } = this.#runtime.host;
    const startedAt = clock.now();
    this.#sliceStartedAt = startedAt - this.#unyieldedMs;
    const isDone = steps.next().done === true;
    const spentMs = clock.now() - startedAt;
    this.applyMs += spentMs;
    this.#unyieldedMs = isDone ? this.#unyieldedMs + spentMs : 0;
    return isDone;
  }

  async #runRemainingSlices(steps: Iterator<void>): Promise<void> {
    do await new Promise<void>((resolve) => this.#runtime.host.clock.defer(resolve));
    while (!this.#runSlice(steps));
  }

  get #isSliceOver(): boolean {
    return this.#runtime.host.clock.now() - this.#sliceStartedAt >= APPLY_SLICE_MS;
  }

  *#applyInSteps(replica: MachineReplica, { key, value, modRevision: revision }: KeyValue): Generator<void, void> {
    if (this.#unyieldedMs >= APPLY_SLICE_MS) yield;
    const decoded = this.#listener.takeDecoded(key) ?? decodeLogEntry(value);
    if (decoded === undefined) return this.#runtime.warn(`ignored ${key}, which is not a log entry`);
    const { entry, bytes } = decoded;
    const { position } = replica;
    const isOwn = entry.kind === "commands" && this.#listener.awaitsEntry(key);
    let outcomes: MachineOutcome[] | undefined;
    if (entry.kind === "commands" && entry.version === position.version)
      outcomes = yield* this.#applyCommands(replica, entry, { key, revision }, isOwn);
    position.revision = revision;
    position.entries++;
    position.logBytes += bytes + ENTRY_OVERHEAD_BYTES;
    if (entry.kind === "check") this.#applyCheck(replica, entry, key);
    else if (entry.kind === "verdict") this.#applyVerdict(entry);
    else if (entry.kind === "upgrade" && entry.version === position.version + 1) this.#applyUpgrade(replica, entry);
    // The batch may have timed out while it was being applied.
    if (isOwn && this.#listener.awaitsEntry(key)) this.#listener.onOwnEntry(outcomes);
    this.#listener.onApplied(revision);
    this.#runtime.waits.notify();
  }

  *#applyCommands(
    replica: MachineReplica,
    { commands, atMs, version }: Entry<"commands">,
    { key, revision }: { readonly key: string; readonly revision: Revision },
    isOwn: boolean,
  ): Generator<void, MachineOutcome[]> {
    const { position, rules, idempotencyKeys } = replica;
    if (rules === undefined) throw new StuckError(this.#missingVersionError(version), revision);
    const { counts } = this.#runtime;
    const isLive = replica === this.replica;
    const outcomes: MachineOutcome[] = [];
    position.atMs = Math.max(position.atMs, atMs);
    const origin = { key, revision, atMs: position.atMs };
    idempotencyKeys.expire(position.atMs);
    this.last.commands = revision;
    for (let index = 0; index < commands.length; index++) {
      if (index % COMMANDS_PER_CLOCK_READ === 1 && this.#isSliceOver) yield;
      const command = commands[index]!;
      const extras = command[2];
      let outcome = extras?.key === undefined ? undefined : idempotencyKeys.find(extras.key, extras.fingerprint!);
      if (outcome === undefined && !rules.commands.has(command[0])) outcome = this.#skipUnknown(command[0], version, revision);
      if (outcome === undefined) {
        const publish = isLive ? this.#feed.prepare(command, origin) : undefined;
        outcome = replica.apply(command, origin, index, isOwn || publish !== undefined);
        if (!outcome.isError) publish?.(outcome.value);
        else if (isLive && outcome.wasApplied === true) this.#feed.reset("uncopyable", revision);
        if (isLive) counts[outcome.isError && outcome.wasApplied !== true ? "failures" : "commands"]++;
      }
      if (isOwn) outcomes.push(outcome);
    }
    if (isOwn && (idempotencyKeys.evictedAgeMs ?? Number.POSITIVE_INFINITY) < IDEMPOTENCY_WARNING_MS)
      this.#runtime.warn("forgets idempotency keys within a minute, because it keeps at most 100,000 keys and 16 MiB of results");
    idempotencyKeys.evictedAgeMs = undefined;
    return outcomes;
  }

  #skipUnknown(name: string, version: number, revision: Revision): MachineOutcome {
    const message =
      `machine ${this.#runtime.code.name} has the command ${name} in its log, which this code of version ${version} lacks. ` +
      "Deploy the code that has it, and raise the version whenever you add or remove a command";
    const error = incompatibleError(message, "machine command", name, `version ${version}`);
    if (!this.acceptsDivergence) throw new StuckError(error, revision);
    this.last.milestone = revision;
    return { isError: true, value: error };
  }

  #applyCheck(replica: MachineReplica, entry: Entry<"check">, key: string): void {
    const { clock } = this.#runtime.host;
    const { position } = replica;
    const capture = this.capture?.key === key ? this.capture : undefined;
    const startedAt = clock.now();
    let digest = `writes ${(position.writesHash >>> 0).toString(16)}`;
    if (entry.of === "state") position.writesHash = 0;
    try {
      const state = entry.of === "state" || capture !== undefined ? replica.encodeState() : undefined;
      if (entry.of === "state") digest = digestOf(state!);
      if (capture !== undefined)
        capture.snapshot = { position: { ...position }, state: state!, idempotencyKeys: replica.idempotencyKeys.encode() };
    } catch (error) {
      if (entry.of === "state") digest = "not encodable";
      if (capture !== undefined) capture.error = error;
    }
    const at = clock.now();
    if (entry.of === "state") this.stateCheckedAt = at;
    this.lastCheck = {
      revision: position.revision,
      digest,
      encodeMs: at - startedAt,
      applyMs: this.applyMs + at - startedAt,
      at,
    };
    const isOwn = key.includes(this.#runtime.log.session);
    if (replica === this.serving && !isOwn) this.#registry.update({ vote: this.#vote });
  }

  #applyVerdict({ revision, digest }: Entry<"verdict">): void {
    const own = this.lastCheck;
    this.last.verified = revision;
    if (own?.revision !== revision || own.digest === digest) return;
    this.last.milestone = revision;
    if (this.acceptsDivergence) return this.#runtime.warn("accepted a state that differs from the recorded one");
    const message =
      `machine ${this.#runtime.code.name} has diverged in this process: its digest at revision ${revision} is ${own.digest}, ` +
      `but ${digest} was recorded. It serves again once it has reloaded. Either a command is not deterministic, a query has ` +
      "changed the state, or the commands have changed without a new version. In that case, deploy the earlier code as previous";
    throw new StuckError(new EngineError("UNAVAILABLE", message, { reason: "corrupt" }), revision);
  }

  #applyUpgrade(replica: MachineReplica, { version }: Entry<"upgrade">): void {
    const next = this.#runtime.code.versions.get(version);
    if (next === undefined) throw this.#newerVersionError(version);
    this.last.milestone = replica.position.revision;
    try {
      replica.migrate(next);
    } catch (error) {
      return this.#runtime.report(migrationError(version, error));
    }
    if (replica !== this.replica) return;
    this.#feed.reset("migrated", replica.position.revision);
    this.#serveIfPossible(replica);
  }

  #newerVersionError(version: number): EngineError {
    const { name, newest } = this.#runtime.code;
    const message =
      `machine ${name} is at version ${version}, but this code has version ${newest.version}. Deploy code that has version ` +
      `${version}. A machine never goes back, so to undo that version, release the old rules as version ${version + 1}`;
    return incompatibleError(message, "machine version", String(version), String(newest.version));
  }

  #missingVersionError(version: number): EngineError {
    const { name, newest, versions } = this.#runtime.code;
    /**
     * @message still needs the rules of version
     * @message is at version
     * @message in its log, which this code of version
     * This process lacks code that the machine needs. Changing the code (docs/state-machines.md#release-a-second-version)
     * explains what to deploy.
     */
    const message =
      `machine ${name} still needs the rules of version ${version}, for a process that runs it or for commands in its log. ` +
      `Pass that definition as previous of version ${version + 1}`;
    const oldest = newest.version - versions.size + 1;
    return incompatibleError(message, "machine version", String(version), `${oldest} to ${newest.version}`);
  }
}

export function migrationError(version: number, cause: unknown): EngineError {
  return invalidArgument("migrate", `version ${version} cannot take effect, because it threw: ${messageOf(cause)}`, { cause });
}
