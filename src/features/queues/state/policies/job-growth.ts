/** Estimates what a job takes of the quota, before it is stored. */
import { EMPTY_BYTES } from "../../../../core/bytes.ts";
import type { StorageUsage } from "../../../../core/kv/state/usage-counters.ts";
import { HEADER_BYTES, recordBytes } from "../../../../core/kv/unversioned/record-format.ts";
import type { ImportCommand } from "../../commands/import-commands.ts";
import type { NewJob } from "../../commands/job-commands.ts";
import { JOB_INLINE_BYTES_MAX } from "../../limits.ts";
import { DEDUPLICATION_KEY_BYTES } from "../jobs/deduplication-keys.ts";
import { FAMILY_ID_BYTES } from "../jobs/job-families.ts";
import { JOB_FIXED_BYTES } from "../records/job-record.ts";
import { chargeOfProgress } from "../records/job-values.ts";
import { GROUP_BYTES } from "./job-groups.ts";

/** The numbers in the sections that an import can add to a job (job-record.ts), and those of one error. */
const SECTIONS_BYTES = 112;

/** Returns an upper bound on what the command adds. */
export function growthOfImport(prefix: Uint8Array, command: ImportCommand): StorageUsage {
  const fixedBytes = prefix.length + 2 + FAMILY_ID_BYTES + HEADER_BYTES;
  if (command.kind === "importChild") return { keys: 1, bytes: fixedBytes + command.child.length + command.value.length };
  if (command.history === undefined) return { keys: 0, bytes: 0 };
  const { progress, error, stack, parent, failedChild, log } = command.history;
  const values = Number(progress.length > 0) + [error, stack].filter(({ length }) => length > JOB_INLINE_BYTES_MAX).length;
  const families = Number(log.length > 0) + Number(command.state === "waitingForChildren");
  const keys = values + families + log.length;
  const textBytes = [error, stack, parent, failedChild, ...log.map(({ row }) => row)].reduce(
    (sum, { length }) => sum + length,
    0,
  );
  return {
    keys,
    bytes: keys * fixedBytes + values * command.id.length + SECTIONS_BYTES + chargeOfProgress(progress) + textBytes,
  };
}

/** Assumes that the job's group and deduplication key are new. */
export function growthOfJob(prefix: Uint8Array, job: NewJob): StorageUsage {
  const { id, group, key, options, payload, metadata = EMPTY_BYTES, parent } = job;
  const prefixBytes = prefix.length + 2;
  let keys = 1 + Number(payload.length > JOB_INLINE_BYTES_MAX) + Number(metadata.length > JOB_INLINE_BYTES_MAX);
  let bytes = keys * (prefixBytes + id.length + JOB_FIXED_BYTES) + options.length + metadata.length + payload.length;
  // A group's name and a key's are stored twice: in the job, and as the name of their own record.
  if (group.length > 0) {
    keys++;
    bytes += prefixBytes + 2 * group.length + GROUP_BYTES;
  }
  if (key.length > 0) {
    keys++;
    bytes += prefixBytes + 2 * key.length + DEDUPLICATION_KEY_BYTES + id.length;
  }
  // The parent's reference is in the job, and about as long as the prefix of the record that names the child.
  if (parent !== undefined) {
    keys++;
    bytes += 2 * parent.reference.length + FAMILY_ID_BYTES + prefixBytes + id.length + HEADER_BYTES;
  }
  return { keys, bytes };
}

export function logicalBytes({ keys, bytes }: StorageUsage): number {
  return bytes + keys * recordBytes(0, 0);
}
