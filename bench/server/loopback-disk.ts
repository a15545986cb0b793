/**
 * A small ext4 file system in an image file. The image holds only what the kernel has written to
 * the "disk", so a copy of it simulates power loss: unsynced writes are missing. Mounting it
 * requires root on Linux.
 */
import { spawnSync } from "node:child_process";
import { closeSync, fsyncSync, mkdirSync, openSync, readFileSync, renameSync, writeFileSync, writeSync } from "node:fs";
import path from "node:path";

/** The image is sparse, so it uses only as much space as its contents. */
const IMAGE_BYTES = 1 << 30;

function run(command: string, ...args: readonly string[]): void {
  const { status, stderr, error } = spawnSync(command, args, { encoding: "utf8" });
  if (status !== 0) throw new Error(`${command} ${args.join(" ")}: ${error?.message ?? stderr}`);
}

export class LoopbackDisk {
  /** The mount point. */
  readonly directory: string;
  readonly #image: string;
  #isMounted = false;

  constructor(parent: string, name: string) {
    this.directory = path.join(parent, name);
    this.#image = path.join(parent, `${name}.img`);
    mkdirSync(this.directory);
    run("truncate", "--size", String(IMAGE_BYTES), this.#image);
    run("mkfs.ext4", "-q", "-F", this.#image);
    this.#mount();
  }

  #mount(): void {
    run("mount", "-o", "loop", this.#image, this.directory);
    this.#isMounted = true;
  }

  unmount(): void {
    if (this.#isMounted) run("umount", this.directory);
    this.#isMounted = false;
  }

  /** Copies the current on-disk state. All writers must be stopped. */
  saveImage(): void {
    run("cp", "--sparse=always", this.#image, `${this.#image}.kept`);
  }

  /** Replaces the file system with the copy. */
  restoreImage(): void {
    this.unmount();
    renameSync(`${this.#image}.kept`, this.#image);
    this.#mount();
  }
}

/**
 * A control with one synced and one unsynced file. Verifies that the simulated power loss discards
 * exactly what it should.
 */
export class ControlDisk extends LoopbackDisk {
  constructor(parent: string) {
    super(parent, "control");
    const synced = openSync(path.join(this.directory, "synced"), "w");
    writeSync(synced, "text");
    fsyncSync(synced);
    closeSync(synced);
    const directory = openSync(this.directory, "r");
    fsyncSync(directory);
    closeSync(directory);
    writeFileSync(path.join(this.directory, "not-synced"), "text");
  }

  /** Throws if the simulated power loss did not behave like a real one. */
  check(): void {
    if (this.#read("synced") !== "text") throw new Error("the simulated power loss discarded a synced file");
    if (this.#read("not-synced") !== "") throw new Error("the simulated power loss preserved an unsynced file");
  }

  /** Returns the contents of a file, or "" if it does not exist. */
  #read(name: string): string {
    try {
      return readFileSync(path.join(this.directory, name), "utf8");
    } catch {
      return "";
    }
  }
}
