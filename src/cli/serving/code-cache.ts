/**
 * Caches V8's compiled code for a script, so that the next startup can skip compilation.
 *
 * V8 trusts cached data and checks only the length of the source: corrupt data crashes the process,
 * and forged data runs as its code. A file is therefore used only if its checksums match and only
 * this user or root could have written it. Otherwise the script is compiled as usual.
 *
 *   bytes 0 to 3   CRC-32 of everything that follows
 *   bytes 4 to 7   key: CRC-32 of the source and of the Node.js build and flags
 *   remainder      V8's cached data
 */
import { closeSync, constants, fstatSync, lstatSync, mkdirSync, openSync, readFileSync, realpathSync, type Stats } from "node:fs";
import { readdir, rename, rm, stat, writeFile } from "node:fs/promises";
import path from "node:path";
import { crc32 } from "node:zlib";

const HEADER_BYTES = 8;
/** Larger files are ignored. The largest script's cached data is about 1 MB. */
const FILE_BYTES_MAX = 32 << 20;
/** Files retained per directory. Each version of the package or of Node.js adds up to four. */
const FILES_MAX = 24;
const OWN_FILE = /^[a-z-]+-[0-9a-f]{8}\.v8(?:\.[0-9a-z]+)?$/;
const WRITABLE_BY_OTHERS = 0o022;
/** In a sticky directory such as /tmp, only an entry's owner can replace it. */
const STICKY = 0o1000;

/** The cached code of one script. */
export class CodeCache {
  readonly #directories: readonly string[];
  readonly #name: string;
  readonly #key: number;

  /**
   * `directories` are tried in order. `name` consists of lowercase letters and hyphens. `key` is a
   * uint32 that changes whenever anything the code depends on changes.
   */
  constructor(directories: readonly string[], name: string, key: number) {
    this.#directories = directories;
    this.#name = `${name}-${key.toString(16).padStart(8, "0")}.v8`;
    this.#key = key;
  }

  /** Returns V8's cached data, or undefined if no trustworthy copy exists. Never throws. */
  read(): Buffer | undefined {
    for (const directory of this.#directories) {
      try {
        const bytes = readPrivateFile(path.join(privateDirectory(directory), this.#name));
        if (bytes.readUInt32LE(0) === crc32(bytes.subarray(4)) && bytes.readUInt32LE(4) === this.#key)
          return bytes.subarray(HEADER_BYTES);
      } catch {
        // The file is missing, truncated or not private. Try the next directory.
      }
    }
    return undefined;
  }

  /**
   * Writes to the first private, writable directory. `make` produces V8's cached data and is not
   * called if no directory is usable. Never rejects.
   */
  async write(make: () => Buffer): Promise<void> {
    for (const directory of this.#directories) {
      try {
        mkdirSync(directory, { recursive: true, mode: 0o755 });
        // oxlint-disable-next-line no-await-in-loop -- the next one is tried only if this one fails
        return await this.#writeTo(privateDirectory(directory), make);
      } catch {
        // The cache is optional.
      }
    }
  }

  async #writeTo(directory: string, make: () => Buffer): Promise<void> {
    const file = path.join(directory, this.#name);
    // Several servers may start concurrently, possibly in containers with the same PID.
    const temporary = `${file}.${Math.random().toString(36).slice(2)}`;
    try {
      const bytes = Buffer.concat([Buffer.alloc(HEADER_BYTES), make()]);
      bytes.writeUInt32LE(this.#key, 4);
      bytes.writeUInt32LE(crc32(bytes.subarray(4)), 0);
      // No fsync needed: the checksum detects a write torn by power loss.
      await writeFile(temporary, bytes, { flag: "wx", mode: 0o644 });
      await rename(temporary, file);
    } finally {
      await rm(temporary, { force: true });
    }
    await removeOldest(directory).catch(() => {}); // Another server may be removing the same files.
  }
}

/** Windows has no user IDs, so nothing counts as private and nothing is cached. */
function isPrivate({ uid, mode }: Stats, forbidden = WRITABLE_BY_OTHERS): boolean {
  return process.geteuid !== undefined && (uid === 0 || uid === process.geteuid()) && (mode & forbidden) === 0;
}

/** Returns the real path. Throws if another user can modify the directory or any ancestor. */
function privateDirectory(directory: string): string {
  const real = realpathSync.native(directory);
  for (let at = real; ; at = path.dirname(at)) {
    const stats = lstatSync(at);
    const isShared = at !== real && (stats.mode & STICKY) !== 0;
    if (!isPrivate(stats, isShared ? 0 : WRITABLE_BY_OTHERS)) throw new Error(`others can change ${at}`);
    if (at === path.dirname(at)) return real;
  }
}

/** Throws if the file is a symlink or another user can modify it. */
function readPrivateFile(file: string): Buffer {
  // Without O_NONBLOCK, a FIFO at this path would hang startup.
  const descriptor = openSync(file, constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  try {
    const stats = fstatSync(descriptor);
    if (!stats.isFile() || !isPrivate(stats) || stats.size > FILE_BYTES_MAX) throw new Error(`${file} is no cache`);
    return readFileSync(descriptor);
  } finally {
    closeSync(descriptor);
  }
}

async function removeOldest(directory: string): Promise<void> {
  const files = (await readdir(directory)).filter((name) => OWN_FILE.test(name)).map((name) => path.join(directory, name));
  const dated = await Promise.all(files.map(async (file) => ({ file, atMs: (await stat(file)).mtimeMs })));
  const oldest = dated.toSorted((a, b) => b.atMs - a.atMs).slice(FILES_MAX);
  await Promise.all(oldest.map(({ file }) => rm(file, { force: true })));
}
