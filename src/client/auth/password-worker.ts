/** Entry point of a password hashing worker (passwords.ts). It responds exactly once to each request. */
import { randomBytes } from "node:crypto";
import { getPriority, setPriority } from "node:os";
import { parentPort, workerData } from "node:worker_threads";
import { bcrypt, bcryptVerify } from "hash-wasm";
import { asEngineError, toWire, type WireError } from "../../errors.ts";
import { checkThreadVersion } from "../../thread-files.ts";
import { PASSWORD_THREAD_NICE_INCREMENT } from "../limits.ts";

export type PasswordRequest =
  | { readonly kind: "hash"; readonly password: string; readonly cost: number }
  | { readonly kind: "check"; readonly password: string; readonly hash: string };

export type PasswordResponse = { readonly result: string | boolean } | { readonly error: WireError };

const SALT_BYTES = 16;
const NICE_MAX = 19;

const port = parentPort;
if (port !== null) {
  lowerPriority();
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

/** Only Linux has per-thread priorities. Elsewhere this would slow down the whole process. */
function lowerPriority(): void {
  if (process.platform !== "linux") return;
  try {
    setPriority(Math.min(NICE_MAX, getPriority() + PASSWORD_THREAD_NICE_INCREMENT));
  } catch {
    // A sandbox may forbid this, leaving the thread at the process's priority.
  }
}
