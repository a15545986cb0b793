/** Entry point of a password hashing worker (passwords.ts). It responds exactly once to each request. */
import { randomBytes } from "node:crypto";
import { getPriority, setPriority } from "node:os";
import { parentPort, workerData } from "node:worker_threads";
import { bcrypt, bcryptVerify } from "hash-wasm";
import { asEngineError, toWire, type WireError } from "../../errors.ts";
import { checkThreadVersion } from "../../thread-files.ts";

export type PasswordOrder =
  | { readonly kind: "hash"; readonly password: string; readonly cost: number }
  | { readonly kind: "check"; readonly password: string; readonly hash: string };

export type PasswordAnswer = { readonly result: string | boolean } | { readonly error: WireError };

const SALT_BYTES = 16;
/**
 * Niceness relative to the process. On a contended core the thread gets about a tenth of the CPU
 * time, so writes take priority but authentication still completes on a busy machine.
 */
const NICER_BY = 10;
const NICEST = 19;

const port = parentPort;
if (port !== null) {
  lowerPriority();
  const answer = (said: PasswordAnswer): void => port.postMessage(said);
  port.on("message", (order: PasswordOrder) => {
    perform(order).then(
      (result) => answer({ result }),
      (error: unknown) => answer({ error: toWire(asEngineError(error)) }),
    );
  });
}

async function perform(order: PasswordOrder): Promise<string | boolean> {
  checkThreadVersion(workerData as string);
  const { password } = order;
  if (order.kind === "check") return bcryptVerify({ password, hash: order.hash });
  return bcrypt({ password, salt: randomBytes(SALT_BYTES), costFactor: order.cost, outputType: "encoded" });
}

/** Only Linux has per-thread priorities. Elsewhere this would slow down the whole process. */
function lowerPriority(): void {
  if (process.platform !== "linux") return;
  try {
    setPriority(Math.min(NICEST, getPriority() + NICER_BY));
  } catch {
    // A sandbox may forbid this, leaving the thread at the process's priority.
  }
}
