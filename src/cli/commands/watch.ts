/** `watch` prints the changes to a key or range, optionally running a command for each. */
import { decodeText } from "../../host/text.ts";
import { spawn } from "node:child_process";
import { isTokenRefused } from "../../api/refused-logins.ts";
import type { ProtoMessage } from "../../api/schema/messages.ts";
import { RpcError, GrpcStatus } from "../../rpc/index.ts";
import { isJson, OUTPUT_OPTION, type ProgramCommand, type World } from "../command.ts";
import { EXIT, ExitError, usageError, type ExitCode } from "../exit.ts";
import { keyRangeOf, RANGE_OPTIONS, type KeyRangeFields } from "../key-range.ts";
import { jsonBytes, jsonPair, shown } from "../output.ts";
import { pause } from "../pause.ts";
import { REMOTE_OPTIONS, remoteOf, type Remote } from "../remote.ts";

/** How long to keep reconnecting after the server is lost. */
const RESUME_MS = 30_000;
const RETRY_MS = 200;
/**
 * Operating systems limit the size of the environment, so a larger value is passed only on the
 * command's stdin.
 */
const VARIABLE_BYTES_MAX = 65_536;

export const watch: ProgramCommand = {
  spec: {
    name: "watch",
    summary: "Watch keys and print each event until interrupted. A command given after -- is run for each event.",
    words: [
      { name: "key", optional: true },
      { name: "end", optional: true },
      { name: "command", optional: true, rest: "command" },
    ],
    options: [
      ...RANGE_OPTIONS,
      { name: "rev", kind: "number", value: "REVISION", help: "Revision to start watching from. Default: the next change" },
      { name: "prev-kv", kind: "flag", help: "Also print the previous key-value pair of each event" },
      { name: "count", kind: "number", help: "Exit after this many events" },
      OUTPUT_OPTION,
      ...REMOTE_OPTIONS,
    ],
    notes: [
      "The command receives the event as JSON on standard input. Its environment contains ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE",
      "(PUT or DELETE), ETCD_WATCH_KEY and, for values up to 64 KiB, ETCD_WATCH_VALUE. Later events wait until the command exits.",
      "If the server becomes unavailable, the watch resumes where it left off on another of --endpoints. If there is no other",
      "endpoint, it waits up to 30 seconds for the same server.",
    ],
  },
  run: async (line, world) => {
    const range = keyRangeOf(line);
    const countMax = line.number("count") ?? Number.POSITIVE_INFINITY;
    if (countMax < 1) throw usageError("--count must be at least 1");
    const startRevision = line.number("rev") ?? 0;
    if (startRevision < 0) throw usageError("--rev cannot be negative");
    const remote = remoteOf(line, world);
    try {
      const settings = {
        range,
        startRevision,
        prevKv: line.flag("prev-kv"),
        json: isJson(line, world),
        command: line.rest,
        countMax,
      };
      return await new Following(remote, world, settings).run();
    } catch (error) {
      if (world.signal.aborted) return EXIT.done;
      throw error;
    } finally {
      await remote.close();
    }
  },
};

interface FollowingSettings {
  readonly range: KeyRangeFields;
  readonly startRevision: number;
  readonly prevKv: boolean;
  readonly json: boolean;
  readonly command: readonly string[];
  readonly countMax: number;
}

/** A watch that resumes on a new stream when its stream is lost. */
class Following {
  readonly #remote: Remote;
  readonly #world: World;
  readonly #settings: FollowingSettings;
  /** Start revision of the next stream. 0 means now. */
  #next: number;
  /** Revision of the last event printed, and how many of that revision's events were printed. */
  #shown: { readonly revision: number; count: number } = { revision: 0, count: 0 };
  #count = 0;
  /** When a server last responded, or undefined if none has. */
  #heardAt: number | undefined;

  constructor(remote: Remote, world: World, settings: FollowingSettings) {
    this.#remote = remote;
    this.#world = world;
    this.#settings = settings;
    this.#next = settings.startRevision;
  }

  async run(): Promise<ExitCode> {
    let isTold = false;
    for (;;) {
      const heardAt = this.#heardAt;
      try {
        return await this.#stream();
      } catch (error) {
        const isGone = RpcError.is(error) && (error.code === GrpcStatus.UNAVAILABLE || error.code === GrpcStatus.CANCELLED);
        // Fail immediately if no server was ever reached.
        if (isGone && error.mayHaveRun) this.#heardAt ??= performance.now();
        if (!isGone || this.#heardAt === undefined || this.#world.signal.aborted) throw error;
        if (this.#heardAt !== heardAt) isTold = false;
        else if (performance.now() - this.#heardAt > RESUME_MS) throw error;
        const where = this.#next === 0 ? "begins" : `goes on at revision ${this.#next}`;
        if (!isTold) this.#world.say(`${error.message}: the watch ${where} when a server answers`);
        isTold = true;
        await pause(RETRY_MS, this.#world.signal);
        // The 30 seconds count from when the server was lost.
        if (this.#heardAt !== heardAt) this.#heardAt = performance.now();
      }
    }
  }

  async #stream(): Promise<ExitCode> {
    const { range, prevKv, json, command, countMax } = this.#settings;
    const request = { create_request: { ...range, start_revision: this.#next, prev_kv: prevKv, fragment: true } };
    const call = this.#remote.stream("etcdserverpb.Watch", "Watch", request, { signal: this.#world.signal, check: checkToken });
    // A stream that resumes within a large revision replays it from its first event.
    let skip = this.#next === this.#shown.revision ? this.#shown.count : 0;
    for await (const answer of call) {
      if (answer.canceled) throw cancelled(answer);
      this.#heardAt = performance.now();
      for (const event of answer.events) {
        const revision = event.kv?.mod_revision ?? 0;
        if (revision === this.#shown.revision && skip > 0) {
          skip--;
          continue;
        }
        if (revision === this.#shown.revision) this.#shown.count++;
        else this.#shown = { revision, count: 1 };
        await show(event, json, this.#world);
        if (command.length > 0) await runFor(event, command, this.#world);
        this.#count += 1;
        if (this.#count >= countMax) return EXIT.done;
      }
      // While the watch is catching up, the header has the latest revision but the events are
      // older, so the last event determines where to resume.
      const last = answer.events.at(-1)?.kv?.mod_revision;
      if (last !== undefined) this.#next = answer.fragment ? last : last + 1;
      else if (!answer.created || this.#next === 0) this.#next = Math.max(this.#next, (answer.header?.revision ?? 0) + 1);
    }
    throw new RpcError(GrpcStatus.UNAVAILABLE, "the server ended the watch");
  }
}

/** Throws if the watch was rejected because of its token, so that the command reauthenticates. */
function checkToken({ canceled, cancel_reason: reason }: ProtoMessage<"etcdserverpb.WatchResponse">): void {
  const refusal = new RpcError(GrpcStatus.UNKNOWN, reasonOf(reason));
  if (canceled && isTokenRefused(refusal)) throw refusal;
}

/** Strips the status prefix that Go's error formatting adds to a cancel reason. */
const reasonOf = (text: string): string => text.replace(/^rpc error: code = \w+ desc = /, "");

function cancelled(answer: ProtoMessage<"etcdserverpb.WatchResponse">): ExitError {
  if (answer.compact_revision > 0)
    return new ExitError(
      EXIT.refused,
      `history before revision ${answer.compact_revision} is gone: begin with that revision, or without --rev`,
    );
  return new ExitError(
    EXIT.refused,
    `the watch was ended: ${answer.cancel_reason === "" ? "no reason is given" : reasonOf(answer.cancel_reason)}`,
  );
}

async function show(event: ProtoMessage<"mvccpb.Event">, json: boolean, world: World): Promise<void> {
  const { kv, prev_kv: before } = event;
  if (kv === undefined) return;
  if (json) return world.print(eventLine(event));
  const previous = before === undefined ? "" : `${shown(before.key)}\n${shown(before.value)}\n`;
  return world.print(`${event.type === 1 ? "DELETE" : "PUT"}\n${previous}${shown(kv.key)}\n${shown(kv.value)}\n`);
}

function eventLine({ type, kv, prev_kv: before }: ProtoMessage<"mvccpb.Event">): string {
  if (kv === undefined) return "";
  const prevKv = before === undefined ? {} : { prevKv: jsonPair(before, true) };
  const pair = type === 1 ? { key: jsonBytes(kv.key) } : jsonPair(kv, true);
  return `${JSON.stringify({ kind: type === 1 ? "delete" : "put", revision: kv.mod_revision, ...pair, ...prevKv })}\n`;
}

/** Runs the command for one event and resolves when it exits. Failures are reported on stderr. */
async function runFor(event: ProtoMessage<"mvccpb.Event">, command: readonly string[], world: World): Promise<void> {
  const { kv } = event;
  if (kv === undefined) return;
  const [file = "", ...args] = command;
  const environment = {
    ...world.environment,
    ETCD_WATCH_REVISION: String(kv.mod_revision),
    ETCD_WATCH_EVENT_TYPE: event.type === 1 ? "DELETE" : "PUT",
    ETCD_WATCH_KEY: variable(kv.key),
    ...(kv.value.length > VARIABLE_BYTES_MAX ? {} : { ETCD_WATCH_VALUE: variable(kv.value) }),
  };
  await new Promise<void>((resolve) => {
    const child = spawn(file, args, { env: environment, stdio: ["pipe", "inherit", "inherit"] });
    const end = (): void => {
      child.kill("SIGTERM");
    };
    world.signal.addEventListener("abort", end, { once: true });
    const settle = (told: string | undefined): void => {
      world.signal.removeEventListener("abort", end);
      if (told !== undefined) world.say(told);
      resolve();
    };
    child.once("error", (error) => settle(`${file}: ${error.message}`));
    child.once("exit", (code, signal) => settle(code === 0 ? undefined : `${file} ended with ${signal ?? `code ${code}`}`));
    // The command does not have to read its stdin.
    child.stdin.on("error", () => {});
    child.stdin.end(eventLine(event));
  });
}

/** An environment variable cannot contain a NUL byte. */
const variable = (bytes: Uint8Array): string =>
  bytes.includes(0) || decodeText(bytes) === undefined ? `0x${Buffer.from(bytes).toString("hex")}` : shown(bytes);
