/** Jobs that run on one replica, and keys that show that a replica lives. */
import type { CallOptions, Value } from "./kv.ts";
import type { HeldContext, HoldingOptions } from "./lock.ts";

/** `heldMsMax` limits each run of the function. */
export interface JobOptions extends HoldingOptions {
  /**
   * Gets each error of the function, LOST if the lock is lost during a run, and whatever keeps the
   * job from starting, except an outage. By default these become warnings of the process.
   */
  readonly onError?: ((error: unknown) => unknown) | undefined;
  /** Closes the job when it aborts. */
  readonly signal?: AbortSignal | undefined;
}

export interface SingletonOptions extends JobOptions {
  /**
   * Decides what follows when the function returns. With "restart", the default, it runs again on
   * some replica. With "stop" this replica closes its job, and the others go on.
   */
  readonly onReturn?: "restart" | "stop" | undefined;
  /**
   * The pause between two runs. The default is 1,000. A replica whose runs keep failing doubles
   * its own pause each time, up to a minute.
   */
  readonly restartDelayMs?: number | undefined;
}

/** The part that one replica has in a job. */
export interface Singleton extends AsyncDisposable {
  readonly name: string;
  /** It is "stopping" when the signal has aborted and the function has not settled yet. */
  readonly state: "waiting" | "running" | "stopping" | "closed";
  /**
   * Aborts the function's signal, waits until it has settled, and lets another replica take over.
   * So the function itself must not await this. Only `timeoutMs` and `signal` make it reject. They
   * end the waiting, and the job is still handed over only after the function has settled.
   */
  close(options?: CallOptions): Promise<void>;
}

/** A tick that the schedule will not start. */
export interface SkippedTick {
  readonly scheduledAt: Date;
  /** After 3,000 skipped ticks in a row, one last report covers every tick from `scheduledAt` through this one. */
  readonly through?: Date;
  /**
   * "missed" says that no replica could start it in time, and "overlap" that an earlier run went
   * on. "unconfirmed" says that a replica failed right after its claim, or that the cluster was
   * restored from an earlier backup. The tick may have been started or reported then.
   */
  readonly reason: "missed" | "overlap" | "unconfirmed";
}

/** Exactly one of `cron` and `everyMs` must be given. */
export interface ScheduleOptions extends JobOptions {
  /** A cron expression with five fields, or with six if seconds come first. */
  readonly cron?: string | undefined;
  /** The ticks are the multiples of this time since the Unix epoch. It is at least 10. */
  readonly everyMs?: number | undefined;
  /** The zone of `cron`, such as "Europe/Berlin". The default is "UTC", whatever the machine has. */
  readonly timeZone?: string | undefined;
  /**
   * Decides which ticks run after an outage: the "latest" one, which is the default, or "all" in
   * their order. "skip" is "latest" with a `misfireGraceMs` of one second.
   */
  readonly missed?: "latest" | "skip" | "all" | undefined;
  /** A tick that cannot start within this time is skipped as "missed". Default: no limit, or 1,000 with `missed: "skip"`. */
  readonly misfireGraceMs?: number | undefined;
  /** Decides about a tick that comes during a run. The default is "skip". "allow" permits 100 runs at once. */
  readonly overlap?: "skip" | "allow" | undefined;
  /** Is called for each tick that does not run, on the replica that has the schedule then. */
  readonly onSkipped?: ((tick: SkippedTick) => unknown) | undefined;
}

export interface ScheduleContext extends HeldContext {
  /** The instant of the tick. It is earlier than now if the tick was missed. */
  readonly scheduledAt: Date;
}

export interface Schedule extends Singleton {
  /** The next tick by this machine's clock, on whichever replica it runs. It is undefined after close(). */
  readonly nextAt: Date | undefined;
}

/** `signal` and `timeoutMs` concern only the first put. */
export interface RegisterOptions extends CallOptions, Pick<HoldingOptions, "appLagMsMax"> {
  /** If the process dies, its key stays at most this long. The default is 10,000. */
  readonly ttlMs?: number | undefined;
}

/** A key that this process keeps in the store. */
export interface Presence extends AsyncDisposable {
  /** The key as text. Throws INVALID_ARGUMENT if it is not UTF-8. */
  readonly key: string;
  /** It is "absent" while the lease is lost, and while another process has the key. */
  readonly state: "present" | "absent" | "closed";
  /** Changes the value. While the key is absent, the value is only kept for its return. */
  update(value: Value, options?: CallOptions): Promise<void>;
  /** Deletes the key, unless another process has it. It never rejects, as Lease.close(). */
  close(): Promise<void>;
}
