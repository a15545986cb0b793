/* oxlint-disable no-restricted-imports -- part of the real environment, outside the deterministic core */
/**
 * Records how large a quota a directory's data needs, so that a process with too little memory finds out before it loads the data
 * and is killed. The file is only a hint: without it, such a process rejects growth but still deletes nothing.
 */
import * as fs from "node:fs";
import { EngineError } from "../errors.ts";
import { bestEffort } from "../host/best-effort.ts";
import { findOtherOwner, writeForOwner } from "../host/files/node-file-owner.ts";
import { readFileSync } from "../host/files/node-files.ts";
import type { NodeOptions } from "./context/node-options.ts";
import { QUOTA_TOLERANCE } from "./limits.ts";

/** Any process can hold this much, so less is not recorded. */
const RECORDED_BYTES_MIN = 16 << 20;
/** The number has a fixed width and is overwritten in place, so that a kill cannot leave the file empty. */
const DIGITS = 16;
const OVERWRITE = fs.constants.O_WRONLY | fs.constants.O_CREAT;

const fileOf = (directory: string): string => `${directory}/needed-quota`;

/** Returns a function that is cheap while the value stays the same, and writes in the background. */
export function createNeededQuotaWriter({ directory, quotaCapacity }: NodeOptions): ((bytes: number) => void) | undefined {
  if (directory === undefined) return undefined;
  const actsForOwner = findOtherOwner(directory) !== undefined;
  const write = async (bytes: number): Promise<void> => {
    const text = String(bytes).padStart(DIGITS);
    if (bytes === 0) await fs.promises.unlink(fileOf(directory));
    else if (actsForOwner) writeForOwner(fileOf(directory), text, OVERWRITE);
    else await fs.promises.writeFile(fileOf(directory), text, { flag: OVERWRITE, mode: 0o600 });
  };
  let latest = 0;
  let written: number | undefined;
  let isWriting = false;
  const flush = async (): Promise<void> => {
    isWriting = true;
    while (written !== latest) {
      written = latest;
      await write(written).catch(() => {}); // It is only a hint.
    }
    isWriting = false;
  };
  return (bytes) => {
    // A follower may hold more than it would accept, and must still be able to restart.
    latest = bytes < RECORDED_BYTES_MIN ? 0 : Math.floor(Math.min(bytes, quotaCapacity?.maxBytes ?? bytes));
    if (latest !== written && !isWriting) void flush();
  };
}

/** Returns NO_SPACE if this process must not run the directory's node. An explicit quota overrides the check. */
export function findMemoryShortage({ directory, quotaCapacity }: NodeOptions): EngineError | undefined {
  if (directory === undefined || quotaCapacity === undefined) return undefined;
  const used = Number(bestEffort(() => readFileSync(fileOf(directory), "latin1"))) || 0;
  const max = quotaCapacity.maxBytes;
  if (used <= max * QUOTA_TOLERANCE) return undefined;
  const toMib = (bytes: number): number => Math.ceil(bytes / 2 ** 20);
  const message =
    `the data in ${directory} needs a quota of ${toMib(used)} MiB, but this process has the memory for only ${toMib(max)} MiB. ` +
    "Give it more memory, or start a larger process on this directory first";
  return new EngineError("NO_SPACE", message, { resource: "quota", used, max });
}
