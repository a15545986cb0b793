/** The page's state. It paces the sandbox, and moves back in time by replaying the run in a new one. */
import { FAULTS_MAX, FRAME_MS_MAX, LINES_MAX, PROGRAM_CHARS_MAX, RUN_MS_MAX, STEP_MS_MAX } from "../limits.ts";
import { formatLink, parseLink, type Link } from "../link.ts";
import type { Fault, FaultKind, Frame, Line, Run } from "../protocol.ts";
import { Sandbox, loadWorkerScript } from "./sandbox.ts";

export class Player {
  link: Link = parseLink("");
  frame: Frame | undefined;
  lines: readonly Line[] = [];
  notice: { readonly tone: "good" | "warn" | "bad"; readonly text: string } | undefined;
  /** Set while the program came from a URL and the visitor has not agreed to run it. */
  needsConsent = false;
  isPlaying = false;
  speed = 1;
  /** The virtual time that the simulation should reach. */
  targetMs = 0;
  readonly #onChange: () => void;
  #sandbox: Sandbox | undefined;
  /** Incremented to cancel the current run. */
  #generation = 0;
  /** The end of the latest step, which may be in flight. It is the earliest time at which a fault can be added. */
  #requestedMs = 0;

  constructor(onChange: () => void) {
    this.#onChange = onChange;
  }

  get isLive(): boolean {
    return this.#sandbox !== undefined && this.frame !== undefined;
  }

  open(fragment: string): void {
    try {
      this.link = parseLink(fragment);
    } catch (error) {
      this.#reset();
      return this.#fail(error);
    }
    const { run, scenario, atMs } = this.link;
    this.needsConsent = run.program !== scenario.program;
    this.isPlaying = atMs === undefined && !matchMedia("(prefers-reduced-motion: reduce)").matches;
    this.#replay(atMs ?? 0);
  }

  /** Must be called only for an explicit action of the visitor, because it grants consent. */
  runProgram(program: string): void {
    if (program.length > PROGRAM_CHARS_MAX) return this.#notify("bad", `Shorten the program to ${PROGRAM_CHARS_MAX} characters.`);
    if (!this.needsConsent || program !== this.link.run.program) this.#edit({ program });
    this.needsConsent = false;
    this.isPlaying = this.link.atMs === undefined;
    this.#replay(this.link.atMs ?? 0);
  }

  configure(change: Partial<Pick<Run, "seed" | "size">>): void {
    this.#edit({ ...change, faults: [] });
    this.#replay(0);
  }

  setPlayback(change: Partial<Pick<Player, "isPlaying" | "speed">>): void {
    Object.assign(this, change);
    if (!this.isPlaying && this.isLive) this.targetMs = this.#requestedMs;
    this.#onChange();
  }

  seek(timeMs: number): void {
    if (timeMs < this.#requestedMs || !this.isLive) this.#replay(timeMs);
    else this.targetMs = timeMs;
  }

  inject(kind: FaultKind, ...names: string[]): void {
    const { faults } = this.link.run;
    if (faults.length >= FAULTS_MAX) return this.#notify("bad", `A run is limited to ${FAULTS_MAX} faults. Remove one first.`);
    // The sort is stable, so the faults that have been applied keep their positions.
    this.#edit({ faults: [...faults, { atMs: this.#requestedMs, kind, names }].sort((a, b) => a.atMs - b.atMs) });
  }

  removeFault(fault: Fault): void {
    this.#edit({ faults: this.link.run.faults.filter((each) => each !== fault) });
    this.#replay(this.targetMs);
  }

  async share(): Promise<void> {
    history.replaceState(null, "", formatLink({ ...this.link, atMs: this.frame?.timeMs, traceHash: this.frame?.traceHash }));
    try {
      await navigator.clipboard.writeText(location.href);
      this.#notify("good", "Link copied. It replays this run up to this moment, without any edits that you have not run.");
    } catch {
      this.#notify("warn", "The clipboard is not available. Copy the link from the address bar.");
    }
  }

  #edit(change: Partial<Run>): void {
    this.link = { scenario: this.link.scenario, run: { ...this.link.run, ...change } };
    this.notice = undefined;
    history.replaceState(null, "", formatLink(this.link));
  }

  #reset(): void {
    this.#generation++;
    this.#sandbox?.close();
    this.#sandbox = this.frame = this.notice = undefined;
    this.lines = [];
    this.#requestedMs = 0;
  }

  #replay(targetMs: number): void {
    this.#reset();
    this.targetMs = targetMs;
    this.#onChange();
    if (this.needsConsent) return;
    const generation = this.#generation;
    const isCurrent = (): boolean => generation === this.#generation;
    this.#play(isCurrent).catch((error: unknown) => isCurrent() && this.#fail(error));
  }

  async #play(isCurrent: () => boolean): Promise<void> {
    const script = await loadWorkerScript();
    if (!isCurrent()) return;
    const sandbox = (this.#sandbox = new Sandbox(script));
    let sentRun: Run | undefined;
    let paintedAt: number | undefined;
    while (isCurrent()) {
      const untilMs = Math.min(Math.floor(this.targetMs), this.#requestedMs + STEP_MS_MAX);
      if (untilMs > this.#requestedMs || sentRun !== this.link.run) {
        this.#requestedMs = untilMs;
        sentRun = this.link.run;
        this.#onFrame(await sandbox.step({ run: sentRun, untilMs }));
        continue;
      }
      const now = await new Promise(requestAnimationFrame);
      if (this.isPlaying && isCurrent())
        this.targetMs = Math.min(RUN_MS_MAX, this.targetMs + this.speed * Math.min(FRAME_MS_MAX, now - (paintedAt ?? now)));
      paintedAt = now;
    }
  }

  #onFrame(frame: Frame): void {
    this.frame = frame;
    if (frame.lines.length > 0) this.lines = [...this.lines, ...frame.lines].slice(-LINES_MAX);
    if (frame.timeMs === RUN_MS_MAX) {
      this.isPlaying = false;
      this.#notify("warn", `A run ends after ${RUN_MS_MAX / 60_000} minutes of virtual time. Rewind to continue.`);
    }
    const { atMs, traceHash } = this.link;
    if (frame.timeMs !== atMs || traceHash === undefined) this.#onChange();
    else if (frame.traceHash === traceHash) this.#notify("good", "Reproduced exactly: the trace hash matches the link's.");
    else
      this.#notify(
        "warn",
        "This run differs from the link's. The link was edited, is from another version, or has a nondeterministic program.",
      );
  }

  #fail(error: unknown): void {
    this.#sandbox?.close();
    this.#sandbox = undefined;
    this.#notify("bad", (error as Error).message);
  }

  #notify(tone: "good" | "warn" | "bad", text: string): void {
    this.notice = { tone, text };
    this.#onChange();
  }
}

export const formatTime = (ms: number): string => `${(ms / 1000).toFixed(1)} s`;
