/**
 * Injects disk faults into a data directory on demand. The file DIRECTORY.fault selects the fault
 * with a word and an argument:
 *
 *   stall MS     delays the next fsync by MS, and removes the file
 *   slow MS      delays every fsync by MS
 *   held TEXT    a write that contains TEXT creates DIRECTORY.held, and waits until the fault is removed
 *   full 0       no file can grow
 *   quota 0      the same, as Node.js and SQLite report the quota of a file system
 *   failing 0    every fsync fails
 *   crash 0      the next fsync kills its thread with an uncaught error, and removes the file
 *   crash 1      the same, but a listener in that thread handles the error
 *
 * SQLite does not use `node:fs`, so its commits stand in for both its writes and its syncs.
 *
 * Each thread has its own `node:fs`, so both threads that write to the log call this.
 */
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { constants } from "node:os";

const HELD_POLL_INTERVAL_MS = 5;
const SQLITE_CODES: Readonly<Record<string, number>> = { full: 13, quota: 778 };

const pause = new Int32Array(new SharedArrayBuffer(4));
const { existsSync, fdatasyncSync, fstatSync, ftruncateSync, readFileSync, rmSync, writeFileSync, writeSync } = fs;

function readFault(faultFile: string): readonly [kind: string, argument: string] {
  if (!existsSync(faultFile)) return ["", ""];
  try {
    const [kind = "", argument = ""] = readFileSync(faultFile, "utf8").split(" ");
    return [kind, argument];
  } catch {
    return ["", ""]; // The fault was just removed.
  }
}

const injectedError = (code: string): Error => Object.assign(new Error(`${code}: injected by the test`), { code });

function crash(): never {
  throw injectedError("CRASH");
}

function failIfFull(faultFile: string, file: number, bytes: number): void {
  const [kind] = readFault(faultFile);
  if ((kind !== "full" && kind !== "quota") || bytes <= fstatSync(file).size) return;
  throw kind === "full" ? injectedError("ENOSPC") : Object.assign(injectedError("UNKNOWN"), { errno: -constants.errno.EDQUOT });
}

/** Delays the write and not its fsync, because what is in the page cache survives a kill. */
function waitIfHeld(directory: string, bytes: Uint8Array): void {
  const faultFile = `${directory}.fault`;
  const [kind, text] = readFault(faultFile);
  if (kind !== "held" || !Buffer.from(bytes).includes(text)) return;
  writeFileSync(`${directory}.held`, "");
  while (existsSync(faultFile)) Atomics.wait(pause, 0, 0, HELD_POLL_INTERVAL_MS);
}

function beforeSync(faultFile: string): void {
  const [kind, argument] = readFault(faultFile);
  if (kind === "stall" || kind === "crash") rmSync(faultFile, { force: true });
  // Not once(): a worker may emit this event twice for one error.
  if (kind === "crash" && argument === "1") process.on("uncaughtException", () => {});
  if (kind === "crash") process.nextTick(crash);
  if (kind === "stall" || kind === "slow") Atomics.wait(pause, 0, 0, Number(argument));
  if (kind === "failing") throw injectedError("EIO");
}

function installSqliteFaults(faultFile: string): void {
  const { prototype } = process.getBuiltinModule("node:sqlite").DatabaseSync;
  const { prepare } = prototype;
  prototype.prepare = function (sql) {
    const statement = prepare.call(this, sql);
    if (sql !== "COMMIT") return statement;
    const run = statement.run.bind(statement);
    statement.run = () => {
      const errcode = SQLITE_CODES[readFault(faultFile)[0]];
      if (errcode !== undefined) throw Object.assign(injectedError("ERR_SQLITE_ERROR"), { errcode });
      beforeSync(faultFile);
      return run();
    };
    return statement;
  };
}

export function installDiskFaults(directory: string): void {
  const faultFile = `${directory}.fault`;
  fs.fdatasyncSync = (file) => {
    beforeSync(faultFile);
    fdatasyncSync(file);
  };
  fs.ftruncateSync = (file, bytes) => {
    failIfFull(faultFile, file, bytes ?? 0);
    ftruncateSync(file, bytes);
  };
  fs.writeSync = ((file: number, bytes: Uint8Array, offset: number, length: number, position: number) => {
    failIfFull(faultFile, file, position + length);
    waitIfHeld(directory, bytes.subarray(offset, offset + length));
    return writeSync(file, bytes, offset, length, position);
  }) as typeof writeSync;
  syncBuiltinESMExports();
  installSqliteFaults(faultFile);
}
