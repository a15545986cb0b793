/** The program of a thread that hashes passwords (passwords.ts). It answers each order once. */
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
 * The thread is this much nicer than the process. On a core that another thread wants all the
 * time, it then gets a tenth. So writes go first, and logins still end on a busy machine.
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

/**
 * Only on Linux has each thread its own priority. Elsewhere the call would slow the whole process.
 */
function lowerPriority(): void {
  if (process.platform !== "linux") return;
  try {
    setPriority(Math.min(NICEST, getPriority() + NICER_BY));
  } catch {
    // A sandbox may forbid it. The thread then works at the priority of the process.
  }
}
