/** The functions of `node:fs` that open, rename or delete, with retries after sharing violations (node-busy-files.ts). */
import * as fs from "node:fs";
import { callbackify, promisify } from "node:util";
import { isBusy, retryWhileBusy } from "./node-busy-files.ts";
import { BUSY_FILE_RETRY_MS, BUSY_FILE_WAIT_MS } from "../limits.ts";
import { monotonicMs, sleepInRealTime } from "../time/node-timers.ts";

export const openSync: typeof fs.openSync = (path, flags, mode) =>
  retryWhileBusy(() => fs.openSync(path, flags, mode), flags === "r");
export const renameSync: typeof fs.renameSync = (from, to) => retryWhileBusy(() => fs.renameSync(from, to));
export const unlinkSync: typeof fs.unlinkSync = (path) => retryWhileBusy(() => fs.unlinkSync(path));
export const rmSync: typeof fs.rmSync = (path, options) => retryWhileBusy(() => fs.rmSync(path, options));
export const writeFileSync: typeof fs.writeFileSync = (...args) => retryWhileBusy(() => fs.writeFileSync(...args));
export const readFileSync = ((path: fs.PathOrFileDescriptor, options: unknown) =>
  retryWhileBusy(() => fs.readFileSync(path, options as null), true)) as typeof fs.readFileSync;

export const open: typeof fs.promises.open = (...args) => retry(() => fs.promises.open(...args));
export const rename: typeof fs.promises.rename = (from, to) => retry(() => fs.promises.rename(from, to));
export const link: typeof fs.promises.link = (from, to) => retry(() => fs.promises.link(from, to), true);
export const unlink: typeof fs.promises.unlink = (path) => retry(() => fs.promises.unlink(path));
export const rm: typeof fs.promises.rm = (path, options) => retry(() => fs.promises.rm(path, options));
export const readFile = (path: string): Promise<Buffer> => retry(() => fs.promises.readFile(path), true);

/** Never retried. Under Yarn's Plug'n'Play, a handle's own sync() throws "Method not implemented". */
export const syncFile = ({ fd }: fs.promises.FileHandle): Promise<void> => promisify(fs.fsync)(fd);

export function createReadStream(
  path: string | URL,
  options: { highWaterMark?: number; end?: number; signal?: AbortSignal | undefined },
): fs.ReadStream {
  const openFile = callbackify((file: string, flags: string, mode: number) =>
    retry(() => promisify(fs.open)(file, flags, mode), true),
  );
  return fs.createReadStream(path, { ...options, fs: { open: openFile, read: fs.read, close: fs.close } });
}

async function retry<T>(operation: () => Promise<T>, isStrict = false): Promise<T> {
  for (const deadline = monotonicMs() + BUSY_FILE_WAIT_MS; ;) {
    try {
      return await operation();
    } catch (error) {
      if (!isBusy(error, isStrict) || monotonicMs() >= deadline) throw error;
    }
    await sleepInRealTime(BUSY_FILE_RETRY_MS);
  }
}
