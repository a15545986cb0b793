/**
 * Keeps the code that V8 has compiled for a script, so that the next start need not compile it.
 *
 * V8 trusts such data: damaged ones crash the process, and forged ones run as its code. V8 itself
 * checks only the length of the source. So a file is used only if its checksums fit, and if nobody
 * but this user and root can have written it. In every other case the script is compiled as usual.
 *
 *   bytes 0 to 3   CRC-32 of all that follows
 *   bytes 4 to 7   the key: CRC-32 of the source, and of the build and the flags of Node.js
 *   the rest       V8's data
 */
import { closeSync, constants, fstatSync, lstatSync, mkdirSync, openSync, readFileSync, realpathSync, type Stats } from "node:fs";
import { readdir, rename, rm, stat, writeFile } from "node:fs/promises";
import path from "node:path";
import { crc32 } from "node:zlib";

const HEADER_BYTES = 8;
/** A longer file is not read. The data of the largest script have about 1 MB. */
const FILE_BYTES_MAX = 32 << 20;
/** A directory keeps this many files. Each version of the package or of Node.js adds up to four. */
const FILES_MAX = 24;
const OWN_FILE = /^[a-z-]+-[0-9a-f]{8}\.v8(?:\.[0-9a-z]+)?$/;
const WRITABLE_BY_OTHERS = 0o022;
/** In a directory with this bit, such as /tmp, only the owner of an entry can replace it. */
const STICKY = 0o1000;

/** The cached code of one script. */
export class CodeCache {
  readonly #directories: readonly string[];
  readonly #name: string;
  readonly #key: number;

  /**
   * `directories` are tried in their order. `name` has small letters and hyphens. `key` is an
   * unsigned number of 32 bits that changes with everything on which the code depends.
   */
  constructor(directories: readonly string[], name: string, key: number) {
    this.#directories = directories;
    this.#name = `${name}-${key.toString(16).padStart(8, "0")}.v8`;
    this.#key = key;
  }

  /** Returns V8's data, or undefined if there are none that can be trusted. Never throws. */
  read(): Buffer | undefined {
    for (const directory of this.#directories) {
      try {
        const bytes = readPrivateFile(path.join(privateDirectory(directory), this.#name));
        if (bytes.readUInt32LE(0) === crc32(bytes.subarray(4)) && bytes.readUInt32LE(4) === this.#key)
          return bytes.subarray(HEADER_BYTES);
      } catch {
        // The file is missing, too short or not private. The next directory may have one.
      }
    }
    return undefined;
  }

  /**
   * Writes to the first directory that is private and can be written. `make` returns V8's data, and
   * is not called if no directory can be used. Never rejects.
   */
  async write(make: () => Buffer): Promise<void> {
    for (const directory of this.#directories) {
      try {
        mkdirSync(directory, { recursive: true, mode: 0o755 });
        // oxlint-disable-next-line no-await-in-loop -- the next one is tried only if this one fails
        return await this.#writeTo(privateDirectory(directory), make);
      } catch {
        // The server runs as well without a cache.
      }
    }
  }

  async #writeTo(directory: string, make: () => Buffer): Promise<void> {
    const file = path.join(directory, this.#name);
    // Several servers may start at once, also in containers where they have the same process id.
    const temporary = `${file}.${Math.random().toString(36).slice(2)}`;
    try {
      const bytes = Buffer.concat([Buffer.alloc(HEADER_BYTES), make()]);
      bytes.writeUInt32LE(this.#key, 4);
      bytes.writeUInt32LE(crc32(bytes.subarray(4)), 0);
      // No sync is needed, because the checksum finds what a power cut leaves.
      await writeFile(temporary, bytes, { flag: "wx", mode: 0o644 });
      await rename(temporary, file);
    } finally {
      await rm(temporary, { force: true });
    }
    await removeOldest(directory).catch(() => {}); // Another server may remove the same files.
  }
}

/** Windows has no user ids. Nothing is private there, so nothing is cached. */
function isPrivate({ uid, mode }: Stats, forbidden = WRITABLE_BY_OTHERS): boolean {
  return process.geteuid !== undefined && (uid === 0 || uid === process.geteuid()) && (mode & forbidden) === 0;
}

/** Returns the real path. Throws if another user can change the directory, or one above it. */
function privateDirectory(directory: string): string {
  const real = realpathSync.native(directory);
  for (let at = real; ; at = path.dirname(at)) {
    const stats = lstatSync(at);
    const isShared = at !== real && (stats.mode & STICKY) !== 0;
    if (!isPrivate(stats, isShared ? 0 : WRITABLE_BY_OTHERS)) throw new Error(`others can change ${at}`);
    if (at === path.dirname(at)) return real;
  }
}

/** Throws if the file is a link, or if another user can change it. */
function readPrivateFile(file: string): Buffer {
  // Without O_NONBLOCK, a pipe in this place would stop the start.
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
