/**
 * A test state machine that records its commands' text in order and responds with their count.
 * Options and certain commands make it misbehave.
 */
import { setTimeout as sleep } from "node:timers/promises";
import type { Command, OpenStateMachine, StateMachine } from "../../context/state-machine.ts";

export interface RecordingMachineOptions {
  /** A fault to inject into restore(). */
  readonly restore?: "throws" | "stops early";
  /** A fault to inject into snapshot(). */
  readonly snapshot?: "throws" | "throws later" | "gives text";
  /** Whether snapshot() returns an async iterator. */
  readonly isAsync?: boolean;
  /** How long restore() waits before requesting the first chunk. */
  readonly restoreMs?: number;
}

export interface RecordingResult {
  readonly count: number;
  readonly index: number;
  readonly term: number;
  readonly atMs: number;
}

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export class RecordingMachine implements StateMachine {
  texts: string[] = [];
  closeCount = 0;
  restoreCount = 0;
  readonly #options: RecordingMachineOptions;

  constructor(options: RecordingMachineOptions = {}) {
    this.#options = options;
  }

  apply(commands: readonly Command[]): readonly Uint8Array[] {
    const results = commands.map(({ bytes, index, term, clockMs }) => {
      const text = decoder.decode(bytes);
      if (text === "throw") throw new Error("told to throw");
      if (text.startsWith("spin ")) spin(Number(text.slice(5)));
      this.texts.push(text);
      bytes.fill(0); // A state machine may mutate its commands. Other members must not see that.
      const result: RecordingResult = { count: this.texts.length, index, term, atMs: clockMs };
      return encoder.encode(JSON.stringify(result));
    });
    const last = this.texts.at(-1);
    if (last === "answer too little") return results.slice(1);
    if (last === "answer text") return ["text" as unknown as Uint8Array];
    if (last === "answer later") return Promise.resolve(results) as unknown as readonly Uint8Array[];
    return results;
  }

  read(query: Uint8Array): Uint8Array {
    const text = decoder.decode(query);
    if (text === "throw") throw new Error("no such query");
    if (text.startsWith("spin ")) spin(Number(text.slice(5)));
    if (text === "text") return "text" as unknown as Uint8Array;
    if (text === "count") return encoder.encode(String(this.texts.length));
    return encoder.encode(JSON.stringify(this.texts));
  }

  snapshot(): Iterable<Uint8Array> | AsyncIterable<Uint8Array> {
    if (this.#options.snapshot === "throws") throw new Error("injected snapshot failure");
    if (this.#options.snapshot === "gives text") return ["text"] as unknown as Iterable<Uint8Array>;
    const texts = this.texts.slice();
    return this.#options.isAsync === true
      ? asyncSnapshotChunks(texts)
      : snapshotChunks(texts, this.#options.snapshot === "throws later");
  }

  async restore(source: AsyncIterable<Uint8Array>): Promise<void> {
    const { restore, restoreMs } = this.#options;
    if (restoreMs !== undefined) await sleep(restoreMs);
    if (restore === "throws") throw new Error("will not restore");
    this.texts = [];
    let buffered = "";
    const streamDecoder = new TextDecoder();
    for await (const chunk of source) {
      buffered += streamDecoder.decode(chunk, { stream: true });
      const lines = buffered.split("\n");
      buffered = lines.pop() ?? "";
      for (const line of lines) this.texts.push(JSON.parse(line) as string);
      if (restore === "stops early") return;
    }
    this.restoreCount++;
  }

  close(): void {
    this.closeCount++;
  }
}

function* snapshotChunks(texts: readonly string[], throwsLater: boolean): Generator<Uint8Array> {
  for (const [index, text] of texts.entries()) {
    if (throwsLater && index > texts.length / 2) throw new Error("injected failure midway through the snapshot");
    yield encoder.encode(`${JSON.stringify(text)}\n`);
  }
}

async function* asyncSnapshotChunks(texts: readonly string[]): AsyncGenerator<Uint8Array> {
  for (const chunk of snapshotChunks(texts, false)) yield await Promise.resolve(chunk);
}

function spin(ms: number): void {
  const deadline = performance.now() + ms;
  while (performance.now() < deadline);
}

const open: OpenStateMachine<RecordingMachineOptions | undefined> = (options) => new RecordingMachine(options);
export default open;
