/** Hashes a large file on another thread, while the caller does other work. */
import { Worker } from "node:worker_threads";
import { bestEffort } from "../best-effort.ts";
import { onAbort } from "../async/cancellation.ts";
import { RUNTIME } from "../node-runtime.ts";

/** A smaller file is hashed sooner than a thread starts. */
const DIGEST_THREAD_BYTES_MIN = 64 << 20;

/** It is text, so that a bundled application needs no further file. */
const PROGRAM = `
import { createHash } from "node:crypto";
import { readSync } from "node:fs";
import { parentPort, workerData } from "node:worker_threads";
const { descriptor, bytes, stepBytes } = workerData;
const [hash, buffer] = [createHash("sha256"), new Uint8Array(stepBytes)];
for (let offset = 0; offset < bytes;) {
  const count = readSync(descriptor, buffer, 0, Math.min(stepBytes, bytes - offset), offset);
  if (count === 0) throw new Error("the file has shrunk");
  hash.update(buffer.subarray(0, count));
  offset += count;
}
parentPort.postMessage(hash.digest("hex"));`;

export interface BackgroundDigest {
  /** The SHA-256 in hex, or undefined if the thread has failed or was aborted. */
  readonly result: Promise<string | undefined>;
  /** Resolves once the file may be closed. */
  close(): Promise<unknown>;
}

/** Starts hashing the first `bytes` of a file. Returns undefined if the caller should do that itself. */
export function startFileDigest(
  descriptor: number,
  bytes: number,
  signal: AbortSignal | undefined,
): BackgroundDigest | undefined {
  if (bytes < DIGEST_THREAD_BYTES_MIN || RUNTIME !== "Node.js") return undefined;
  const url = new URL(`data:text/javascript,${encodeURIComponent(PROGRAM)}`);
  const workerData = { descriptor, bytes, stepBytes: 512 << 10 };
  const worker = bestEffort(() => new Worker(url, { workerData, execArgv: [], env: {}, name: "digest" }));
  if (worker === undefined) return undefined;
  const result = new Promise<string | undefined>((resolve) => {
    worker.once("message", resolve);
    worker.on("error", () => resolve(undefined));
    worker.once("exit", () => resolve(undefined));
  });
  worker.once(
    "exit",
    onAbort(signal, () => void worker.terminate()),
  );
  return { result, close: () => worker.terminate() };
}
