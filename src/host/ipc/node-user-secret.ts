/** A secret that only this user's processes know, because Windows keeps other users out of a profile. */
import { mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join } from "node:path";
import { loadCrypto } from "../node-builtins.ts";
import { ignoreSystemError } from "../best-effort.ts";

/**
 * Creates the secret if it is missing or damaged, and throws the OS error if that fails. Do not cache
 * it: processes then agree again after a deletion, or after a race to create it. It runs on the
 * node's thread, so it does not wait for a busy file. Its callers try again later.
 */
export function loadUserSecret(): string {
  // LOCALAPPDATA cannot be used, because the engine's threads do not inherit the environment.
  const file = join(homedir(), "AppData", "Local", "d-engine", "pipe-secret");
  return readSecret(file) ?? createSecret(file);
}

function readSecret(file: string): string | undefined {
  return ignoreSystemError("ENOENT", () => /^[\da-f]{64}$/.exec(readFileSync(file, "latin1"))?.[0]);
}

function createSecret(file: string): string {
  const secret = loadCrypto().randomBytes(32).toString("hex");
  const temporary = `${file}.${loadCrypto().randomUUID()}`;
  mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
  try {
    writeFileSync(temporary, secret, { flag: "wx", mode: 0o600 });
    renameSync(temporary, file);
    return secret;
  } catch (error) {
    rmSync(temporary, { force: true });
    // The rename fails if another process was faster, and has the file open.
    const existing = readSecret(file);
    if (existing === undefined) throw error;
    return existing;
  }
}
