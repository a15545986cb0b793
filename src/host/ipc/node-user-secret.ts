/** A secret that only this user's processes know. It protects named pipes on Windows, and peer ports on loopback. */
import { linkSync, mkdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join } from "node:path";
import { loadCrypto } from "../node-builtins.ts";
import { bestEffort, ignoreSystemError } from "../best-effort.ts";

/**
 * Creates the secret if it is missing or damaged, and throws the OS error if that fails. Do not cache
 * it: processes then agree again after a deletion. It may run on the node's thread, so it does not
 * wait for a busy file. Its callers try again later.
 */
export function loadUserSecret(): string {
  const file = secretFile();
  return readSecret(file) ?? createSecret(file);
}

function secretFile(): string {
  // LOCALAPPDATA cannot be used, because the engine's threads do not inherit the environment.
  if (process.platform === "win32") return join(homedir(), "AppData", "Local", "d-engine", "pipe-secret");
  // oxlint-disable-next-line node/no-process-env -- the standard location of a user's state
  return join(process.env["XDG_STATE_HOME"] || join(homedir(), ".local", "state"), "d-engine", "secret");
}

function readSecret(file: string): string | undefined {
  const stats = statSync(file, { throwIfNoEntry: false });
  if (stats === undefined) return undefined;
  // Windows keeps other users out of a profile. Elsewhere, a home directory can be shared, such as /tmp.
  if (process.platform !== "win32" && (stats.uid !== process.geteuid!() || (stats.mode & 0o077) !== 0))
    throw new Error(`${file} must belong to this user, and have mode 0600`);
  return ignoreSystemError("ENOENT", () => /^[\da-f]{64}$/.exec(readFileSync(file, "latin1"))?.[0]);
}

function createSecret(file: string): string {
  const secret = loadCrypto().randomBytes(32).toString("hex");
  const temporary = `${file}.${loadCrypto().randomUUID()}`;
  mkdirSync(dirname(file), { recursive: true, mode: 0o700 });
  try {
    writeFileSync(temporary, secret, { flag: "wx", mode: 0o600 });
    // Unlike a rename, a link never replaces the secret of a process that was faster.
    bestEffort(() => linkSync(temporary, file));
    const existing = readSecret(file);
    if (existing !== undefined) return existing;
    renameSync(temporary, file);
    return secret;
  } catch (error) {
    // On Windows, the rename fails if another process has replaced a damaged file first, and has it open.
    const existing = readSecret(file);
    if (existing === undefined) throw error;
    return existing;
  } finally {
    rmSync(temporary, { force: true });
  }
}
