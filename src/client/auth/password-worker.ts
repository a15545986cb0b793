/** Entry point of a password hashing worker (passwords.ts). It responds exactly once to each request. */
import { randomBytes } from "node:crypto";
import { parentPort, workerData } from "node:worker_threads";
// The main entry point cannot be tree-shaken, and its other algorithms would add 220 KB to this worker.
// @ts-expect-error The builds for a single algorithm have no declarations.
import bcryptBuild from "hash-wasm/dist/bcrypt.umd.min.js";
import type * as HashWasm from "hash-wasm";
import { asEngineError, toWire, type WireError } from "../../errors.ts";
import { lowerThreadPriority } from "../../host/threads/node-thread-priority.ts";
import { checkThreadVersion } from "../../thread-files.ts";

/**
 * Niceness of a password thread relative to the process. On a contended core it gets about a tenth
 * of the CPU time, so writes take priority but authentication still completes.
 */
const PASSWORD_THREAD_NICE_INCREMENT = 10;

export type PasswordRequest =
  | { readonly kind: "hash"; readonly password: string; readonly cost: number }
  | { readonly kind: "check"; readonly password: string; readonly hash: string };

export type PasswordResponse = { readonly result: string | boolean } | { readonly error: WireError };

const { bcrypt, bcryptVerify } = bcryptBuild as Pick<typeof HashWasm, "bcrypt" | "bcryptVerify">;

const SALT_BYTES = 16;

const port = parentPort;
if (port !== null) {
  lowerThreadPriority(PASSWORD_THREAD_NICE_INCREMENT);
  const respond = (response: PasswordResponse): void => port.postMessage(response);
  port.on("message", (request: PasswordRequest) => {
    handleRequest(request).then(
      (result) => respond({ result }),
      (error: unknown) => respond({ error: toWire(asEngineError(error)) }),
    );
  });
}

async function handleRequest(request: PasswordRequest): Promise<string | boolean> {
  checkThreadVersion(workerData as string);
  const { password } = request;
  if (request.kind === "check") return bcryptVerify({ password, hash: request.hash });
  return bcrypt({ password, salt: randomBytes(SALT_BYTES), costFactor: request.cost, outputType: "encoded" });
}
