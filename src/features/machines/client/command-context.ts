/**
 * The context of one command. Its time and its random numbers derive from the log entry. Its timers, effects and tokens are only
 * staged, and take effect if the command returns.
 */
import { types } from "node:util";
import { checkName, checkNumber, checkOptions, describeValue } from "../../../client/validation.ts";
import { blameArgument, EngineError, invalidArgument, overLimitError } from "../../../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../../host/limits.ts";
import { createHash } from "../../../host/node-builtins.ts";
import { dateOf } from "../../../host/time/clock.ts";
import type { MachineContext, TimerTime } from "../api.ts";
import type { ReplicaPosition } from "../format.ts";
import { nondeterminismError } from "./determinism-checker.ts";
import { OUTBOX_CHARACTERS_MAX, OUTBOX_EFFECTS_MAX, type EffectOutbox, type EffectRow } from "./effect-outbox.ts";
import type { MachineRules } from "./machine-rules.ts";
import { encodeData, UNTIL_FORMAT_2 } from "./machine-values.ts";
import { TIMER_CHARACTERS_MAX, TIMERS_MAX, weighTimer, type TimerRow, type TimerTable } from "./timer-table.ts";
import { hashPrimitive } from "./write-hash.ts";

/** The size of a timer's input, and of an effect's payload. Replicated. */
const DATA_BYTES_MAX = 64 << 10;
/** A thousand years. Replicated. */
const DELAY_MS_MAX = 31_557_600_000_000;
const KNOWN_TIME: ReadonlySet<string> = new Set(["delayMs", "dueAt"]);

/** The entry's `key` is unique, and contains 128 random bits. */
export interface CommandOrigin {
  readonly key: string;
  readonly revision: number;
  readonly atMs: number;
}

/** The replica, as it is before the command. */
export interface ContextHost {
  readonly name: string;
  readonly position: ReplicaPosition;
  readonly rules: MachineRules | undefined;
  readonly timers: TimerTable;
  readonly effects: EffectOutbox;
}

/** Its members are getters, so that they can be destructured, and cost nothing if they are not. */
export class LoggedContext implements MachineContext {
  /** Undefined until the command has used a timer, an effect or a token. */
  staged: StagedActions | undefined;
  readonly #host: ContextHost;
  readonly #origin: CommandOrigin;
  readonly #index: number;
  #draws = 0;

  constructor(host: ContextHost, origin: CommandOrigin, index: number) {
    this.#host = host;
    this.#origin = origin;
    this.#index = index;
  }

  get sentAt(): Date {
    return dateOf(this.#origin.atMs);
  }

  get revision(): number {
    return this.#origin.revision;
  }

  get random(): () => number {
    return () => Number(this.#draw().readBigUInt64BE() >> 11n) / 2 ** 53;
  }

  get randomUUID(): () => string {
    return () => toUuid(this.#draw());
  }

  get nextToken(): () => number {
    return () => this.#stage("nextToken").nextToken();
  }

  get setTimer(): (name: string, time: TimerTime, command: string, input?: unknown) => void {
    return (name, time, command, input) => this.#stage("setTimer").setTimer(name, time, command, input);
  }

  get cancelTimer(): (name: string) => void {
    return (name) => this.#stage("cancelTimer").cancelTimer(name);
  }

  get emit(): (effect: string, payload?: unknown) => void {
    return (effect, payload) => this.#stage("emit").emit(effect, payload);
  }

  #stage(feature: string): StagedActions {
    if (this.#host.position.format === 1)
      throw new EngineError("UNSUPPORTED", `a command cannot call ${feature}() ${UNTIL_FORMAT_2}`, {
        feature,
        server: "format 1",
      });
    return (this.staged ??= new StagedActions(this.#host, this.#origin));
  }

  #draw(): Buffer {
    return drawBytes(this.#origin, `${this.#index} ${this.#draws++}`);
  }
}

/** Returns 32 bytes that are the same in every process, and differ for each entry and label. */
function drawBytes({ key }: CommandOrigin, label: string): Buffer {
  return createHash("sha256").update(`${key} ${label}`).digest();
}

function toUuid(bytes: Buffer): string {
  // The version and the variant (RFC 9562, section 5.4).
  bytes[6] = 0x40 | (bytes[6]! & 0x0f);
  bytes[8] = 0x80 | (bytes[8]! & 0x3f);
  return bytes.toString("hex", 0, 16).replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

export class StagedActions {
  /** Lets processes, and the two runs of a checked command, compare what it has staged. */
  hash = 0;
  /** Whether emit() has thrown because of a full outbox, so that the same command may succeed later. */
  isBacklogged = false;
  readonly #host: ContextHost;
  readonly #origin: CommandOrigin;
  readonly #timers: (TimerRow | string)[] = [];
  #timerGrowth = { count: 0, characters: 0 };
  #effects: Map<string, { readonly rows: EffectRow[]; characters: number }> | undefined;
  #tokens = 0;

  constructor(host: ContextHost, origin: CommandOrigin) {
    this.#host = host;
    this.#origin = origin;
  }

  /** Both terms only rise, and a restore raises the revision by more than it takes back of the count. */
  nextToken(): number {
    const token = this.#origin.revision + this.#host.position.tokens + ++this.#tokens;
    this.hash = hashPrimitive(this.hash, token);
    return token;
  }

  setTimer(name: string, time: TimerTime, command: string, input: unknown): void {
    const { rules, timers } = this.#host;
    checkName(name, "name");
    const dueAtMs = this.#toDueTime(time);
    if (!rules!.commands.has(command)) throw unknownNameError("command", rules!.commands.keys(), command);
    const forbiddenCall = rules!.forbiddenCalls.get(command);
    if (forbiddenCall !== undefined) throw nondeterminismError(this.#host.name, `command ${command}`, forbiddenCall);
    const text = blameArgument("input", () => encodeData(input, DATA_BYTES_MAX));
    const replaced = timers.get(name);
    const count = this.#timerGrowth.count + Number(replaced === undefined);
    const growth = Math.max(0, name.length + text.length - (replaced === undefined ? 0 : weighTimer(replaced)));
    const characters = this.#timerGrowth.characters + growth;
    if (timers.size + count > TIMERS_MAX || timers.characters + characters > TIMER_CHARACTERS_MAX)
      throw new RangeError(`a machine can have ${TIMERS_MAX} timers, with ${TIMER_CHARACTERS_MAX >> 20} MiB of names and inputs`);
    this.#timerGrowth = { count, characters };
    this.#timers.push([name, this.nextToken(), dueAtMs, command, text]);
    for (const part of [name, dueAtMs, command, text]) this.hash = hashPrimitive(this.hash, part);
  }

  #toDueTime(time: TimerTime): number {
    checkOptions(time ?? null, KNOWN_TIME, "time");
    const { delayMs, dueAt } = time as Partial<{ delayMs: number; dueAt: Date }>;
    if ((delayMs === undefined) === (dueAt === undefined)) throw invalidArgument("time", "must have either delayMs or dueAt");
    checkNumber(delayMs, "delayMs", { min: 0, max: DELAY_MS_MAX, integer: false });
    if (delayMs !== undefined) return this.#origin.atMs + Math.ceil(delayMs);
    if (types.isDate(dueAt) && !Number.isNaN(dueAt.getTime())) return dueAt.getTime();
    throw invalidArgument("dueAt", `must be a valid Date, got ${describeValue(dueAt)}`);
  }

  cancelTimer(name: string): void {
    checkName(name, "name");
    this.#timers.push(name);
    this.hash = hashPrimitive(this.hash, name);
  }

  emit(effect: string, payload: unknown): void {
    const { rules, effects, name } = this.#host;
    if (!rules!.effects.has(effect)) throw unknownNameError("effect", rules!.effects, effect);
    const text = blameArgument("payload", () => encodeData(payload, DATA_BYTES_MAX));
    const staged = (this.#effects ??= new Map()).getOrInsertComputed(effect, () => ({ rows: [], characters: 0 }));
    const fits = (count = 0, characters = 0): boolean =>
      count + staged.rows.length < OUTBOX_EFFECTS_MAX && characters + staged.characters + text.length <= OUTBOX_CHARACTERS_MAX;
    const limits = `${OUTBOX_EFFECTS_MAX} effects of one name, with ${OUTBOX_CHARACTERS_MAX >> 20} MiB of payloads`;
    if (!fits()) throw new RangeError(`a command can emit ${limits}`);
    const backlog = effects.byName.get(effect);
    if (!fits(backlog?.rows.length, backlog?.characters)) {
      this.isBacklogged = true;
      const message = `the effect ${effect} of machine ${name} is backlogged; check that a process handles it with work()`;
      throw overLimitError(message, "machineEffects", OUTBOX_EFFECTS_MAX, RETRY_AFTER_RESOURCE_MS);
    }
    const id = this.nextToken();
    staged.rows.push([id, this.#origin.revision, text, toUuid(drawBytes(this.#origin, `effect ${id}`))]);
    staged.characters += text.length;
    this.hash = hashPrimitive(hashPrimitive(this.hash, effect), text);
  }

  commit(): void {
    const { position, timers, effects } = this.#host;
    position.tokens += this.#tokens;
    for (const change of this.#timers) timers.apply(change);
    for (const [effect, { rows }] of this.#effects ?? []) for (const row of rows) effects.add(effect, row);
  }
}

export function unknownNameError(argument: "command" | "effect", known: Iterable<string>, name: unknown): EngineError {
  const names = [...known].join(", ") || "there are none";
  return invalidArgument(argument, `must be one of the definition's ${argument}s (${names}), got ${describeValue(name)}`);
}
