/**
 * Encodes a job. Most jobs in a store are waiting for their first run, so the record omits each section that has only defaults.
 * `n` is a varint, and `text` is a varint length followed by that many bytes.
 *
 *   u8 sections | u8 traits | f64 addedAt | section ... | n maxAttempts | n maxStalls
 *   | text options | text metadata | text payload
 *
 *   1 runs         f64 finishedAt | f64 startedAt | n attemptsStarted | n attemptsMade | n stalls | n deferrals
 *   2 position     f64 order | f64 readyAt | f64 priority. By default, a waiting job has these from its header and `addedAt`.
 *   4 delay        f64 delayMs
 *   8 names        text group | text key
 *   16 lock        text lock | f64 lockedUntil
 *   32 relatives   text parent | u8 ifFailed | text failedChild | f64 family | f64 log | n familyBytes
 *   64 outputs     text workerName | text progress | text errors | text stack | text result. It follows the runs.
 *
 * The low six bits of the header's flags say which values are stored apart (job-values.ts), and are therefore empty here.
 */
import * as records from "./queue-records.ts";
import type { ByteReader } from "../../../../core/byte-reader.ts";
import { type ByteWriter, EMPTY_BYTES } from "../../../../core/bytes.ts";
import { HEADER_BYTES, LISTS_PER_PREFIX, beginRecord, openRecord } from "../../../../core/kv/unversioned/record-format.ts";
import { COMMAND_BYTES_MAX } from "../../../../core/limits.ts";
import { FAILURE_POLICIES, type NewJob } from "../../commands/job-commands.ts";
import { COUNT, DELAY } from "../../commands/job-layouts.ts";
import { JOB_REFERENCE_BYTES_MAX } from "../../commands/job-reference.ts";
import { JOB_ID_BYTES_MAX, JOB_KEY_BYTES_MAX, JOB_OPTIONS_BYTES_MAX } from "../../limits.ts";
import type { JobRecord } from "./queue-records.ts";

const SECTION = { runs: 1, position: 2, delay: 4, names: 8, lock: 16, relatives: 32, outputs: 64 } as const;
const TRAIT = { wasStalled: 1, isCharged: 2, keepsPayload: 4, isPinned: 8 } as const;
export const FLAG_HOLDS_SLOT = 0x40;

/** The size of a new job's value without its byte arrays, and the most that all sections and longer varints add to that. */
export const JOB_FIXED_BYTES: number = HEADER_BYTES + 15;
export const JOB_SECTIONS_BYTES_MAX = 136;
/** No stored job is larger, because its large values are stored apart. */
export const JOB_RECORD_BYTES_MAX = 16_384;

/** Returns a job that is in no list yet. */
export function createJob(added: NewJob, addedAt: number): JobRecord {
  // decodeJob() has the same order, so that all jobs share one hidden class.
  return {
    list: 0,
    groupId: 0,
    dueAt: 0,
    workerId: 0,
    token: 0,
    sequence: 0,
    holdsSlot: false,
    wasStalled: false,
    isCharged: false,
    keepsPayload: added.keepsPayload === true,
    isPinned: added.isPinned === true,
    addedAt,
    finishedAt: 0,
    startedAt: 0,
    attemptsStarted: 0,
    attemptsMade: 0,
    stalls: 0,
    deferrals: 0,
    workerName: EMPTY_BYTES,
    progress: EMPTY_BYTES,
    errors: EMPTY_BYTES,
    stack: EMPTY_BYTES,
    result: EMPTY_BYTES,
    order: 0,
    readyAt: 0,
    priority: added.priority,
    delayMs: added.delayMs,
    group: added.group,
    key: added.key,
    lock: EMPTY_BYTES,
    lockedUntil: 0,
    parent: added.parent?.reference ?? EMPTY_BYTES,
    ifFailed: added.parent?.ifFailed ?? "wait",
    failedChild: EMPTY_BYTES,
    family: 0,
    log: 0,
    familyBytes: 0,
    maxAttempts: added.maxAttempts,
    maxStalls: added.maxStalls,
    options: added.options,
    metadata: added.metadata ?? EMPTY_BYTES,
    payload: added.payload,
  };
}

/** Returns a view that is valid until the next record is encoded. The numbers describe the values that are stored apart. */
export function encodeJob(job: JobRecord, valueFlags = 0, valueBytes = 0): Uint8Array {
  const writer = beginRecord({
    type: records.typeOfJob(job),
    flags: valueFlags | (job.holdsSlot ? FLAG_HOLDS_SLOT : 0),
    extraBytes: valueBytes + job.familyBytes,
    list: job.list,
    rank: records.rankOfJob(job),
    tiebreak: records.tiebreakOfJob(job),
  });
  const sections = sectionsOf(job);
  writer.u8(sections);
  writer.u8(
    (job.wasStalled ? TRAIT.wasStalled : 0) |
      (job.isCharged ? TRAIT.isCharged : 0) |
      (job.keepsPayload ? TRAIT.keepsPayload : 0) |
      (job.isPinned ? TRAIT.isPinned : 0),
  );
  writer.f64(job.addedAt);
  writeSections(writer, job, sections);
  writer.varint(job.maxAttempts);
  writer.varint(job.maxStalls);
  writeText(writer, job.options);
  writeText(writer, job.metadata);
  writeText(writer, job.payload);
  return writer.written();
}

function sectionsOf(job: JobRecord): number {
  const list = records.listOf(job);
  const runCounts = job.finishedAt + job.startedAt + job.attemptsStarted + job.attemptsMade + job.stalls + job.deferrals;
  const outputBytes = job.workerName.length + job.progress.length + job.errors.length + job.stack.length + job.result.length;
  const hasOwnOrder = list <= records.GROUPED ? job.readyAt !== job.addedAt : job.order !== 0 || job.readyAt !== 0;
  const hasOwnPriority = job.priority !== (list < records.GROUPED ? records.rankOfJob(job) : 0);
  return (
    (runCounts > 0 ? SECTION.runs : 0) |
    (outputBytes > 0 ? SECTION.outputs : 0) |
    (hasOwnOrder || hasOwnPriority ? SECTION.position : 0) |
    (job.delayMs > 0 ? SECTION.delay : 0) |
    (job.group.length + job.key.length > 0 ? SECTION.names : 0) |
    (job.lockedUntil > 0 ? SECTION.lock : 0) |
    (records.hasRelatives(job) ? SECTION.relatives : 0)
  );
}

function writeSections(writer: ByteWriter, job: JobRecord, sections: number): void {
  if ((sections & SECTION.runs) !== 0) {
    writer.f64(job.finishedAt);
    writer.f64(job.startedAt);
    writer.varint(job.attemptsStarted);
    writer.varint(job.attemptsMade);
    writer.varint(job.stalls);
    writer.varint(job.deferrals);
  }
  if ((sections & SECTION.outputs) !== 0) {
    writeText(writer, job.workerName);
    writeText(writer, job.progress);
    writeText(writer, job.errors);
    writeText(writer, job.stack);
    writeText(writer, job.result);
  }
  if ((sections & SECTION.position) !== 0) {
    writer.f64(job.order);
    writer.f64(job.readyAt);
    writer.f64(job.priority);
  }
  if ((sections & SECTION.delay) !== 0) writer.f64(job.delayMs);
  if ((sections & SECTION.names) !== 0) {
    writeText(writer, job.group);
    writeText(writer, job.key);
  }
  if ((sections & SECTION.lock) !== 0) {
    writeText(writer, job.lock);
    writer.f64(job.lockedUntil);
  }
  if ((sections & SECTION.relatives) !== 0) {
    writeText(writer, job.parent);
    writer.u8(FAILURE_POLICIES.indexOf(job.ifFailed));
    writeText(writer, job.failedChild);
    writer.f64(job.family);
    writer.f64(job.log);
    writer.varint(job.familyBytes);
  }
}

/** Takes a reader of the whole value, and returns undefined if that is malformed. */
// oxlint-disable-next-line complexity -- each field has one condition, and a single literal is much faster than assignments
export function decodeJob(reader: ByteReader): JobRecord | undefined {
  const { flags, list, rank, tiebreak } = openRecord(reader);
  const own = list % LISTS_PER_PREFIX;
  const isWaiting = own <= records.GROUPED;
  const sections = reader.u8();
  const traits = reader.u8();
  const addedAt = reader.f64();
  const hasRuns = (sections & SECTION.runs) !== 0;
  const hasOutputs = (sections & SECTION.outputs) !== 0;
  const hasPosition = (sections & SECTION.position) !== 0;
  const hasNames = (sections & SECTION.names) !== 0;
  const hasLock = (sections & SECTION.lock) !== 0;
  const hasRelatives = (sections & SECTION.relatives) !== 0;
  const job = {
    list,
    groupId: own === records.GROUPED ? rank : 0,
    dueAt: own === records.BLOCKED || own === records.DELAYED ? rank : 0,
    workerId: own >= records.ACTIVE ? rank : 0,
    token: records.isRunningList(own) ? tiebreak : 0,
    sequence: isWaiting || records.isRunningList(own) ? 0 : tiebreak,
    holdsSlot: (flags & FLAG_HOLDS_SLOT) !== 0,
    wasStalled: (traits & TRAIT.wasStalled) !== 0,
    isCharged: (traits & TRAIT.isCharged) !== 0,
    keepsPayload: (traits & TRAIT.keepsPayload) !== 0,
    isPinned: (traits & TRAIT.isPinned) !== 0,
    addedAt,
    finishedAt: hasRuns ? reader.f64() : 0,
    startedAt: hasRuns ? reader.f64() : 0,
    attemptsStarted: hasRuns ? reader.varint() : 0,
    attemptsMade: hasRuns ? reader.varint() : 0,
    stalls: hasRuns ? reader.varint() : 0,
    deferrals: hasRuns ? reader.varint() : 0,
    workerName: hasOutputs ? readText(reader, JOB_ID_BYTES_MAX) : EMPTY_BYTES,
    progress: hasOutputs ? readText(reader) : EMPTY_BYTES,
    errors: hasOutputs ? readText(reader) : EMPTY_BYTES,
    stack: hasOutputs ? readText(reader) : EMPTY_BYTES,
    result: hasOutputs ? readText(reader) : EMPTY_BYTES,
    order: hasPosition ? reader.f64() : isWaiting ? tiebreak : 0,
    readyAt: hasPosition ? reader.f64() : isWaiting ? addedAt : 0,
    priority: hasPosition ? reader.f64() : own < records.GROUPED ? rank : 0,
    delayMs: (sections & SECTION.delay) !== 0 ? DELAY.read(reader) : 0,
    group: hasNames ? readText(reader, JOB_ID_BYTES_MAX) : EMPTY_BYTES,
    key: hasNames ? readText(reader, JOB_KEY_BYTES_MAX) : EMPTY_BYTES,
    lock: hasLock ? readText(reader, JOB_ID_BYTES_MAX) : EMPTY_BYTES,
    lockedUntil: hasLock ? COUNT.read(reader) : 0,
    parent: hasRelatives ? readText(reader, JOB_REFERENCE_BYTES_MAX) : EMPTY_BYTES,
    ifFailed: hasRelatives ? FAILURE_POLICIES[reader.u8()]! : "wait",
    failedChild: hasRelatives ? readText(reader, JOB_REFERENCE_BYTES_MAX) : EMPTY_BYTES,
    family: hasRelatives ? COUNT.read(reader) : 0,
    log: hasRelatives ? COUNT.read(reader) : 0,
    familyBytes: hasRelatives ? reader.varint() : 0,
    maxAttempts: reader.varint(),
    maxStalls: reader.varint(),
    options: readText(reader, JOB_OPTIONS_BYTES_MAX),
    metadata: readText(reader),
    payload: readText(reader),
  };
  return reader.close() && job.ifFailed !== undefined ? job : undefined;
}

/** Reads what retention needs of a well-formed job, which is much cheaper than decoding it. Ties are names or relatives. */
export function readJobEnd(reader: ByteReader): { readonly finishedAt: number; readonly hasTies: boolean } {
  reader.skip(HEADER_BYTES);
  const sections = reader.u8();
  reader.skip(1 + 8);
  return {
    finishedAt: (sections & SECTION.runs) === 0 ? 0 : reader.f64(),
    hasTies: (sections & (SECTION.names | SECTION.relatives)) !== 0,
  };
}

/** Returns an upper bound on the size of the job's encoding, whichever sections it has. */
export function maxJobBytes(job: JobRecord): number {
  const names = job.group.length + job.key.length + job.lock.length + job.workerName.length;
  const inputs = job.options.length + job.metadata.length + job.payload.length + job.parent.length + job.failedChild.length;
  const outputs = job.progress.length + job.errors.length + job.stack.length + job.result.length;
  return JOB_FIXED_BYTES + JOB_SECTIONS_BYTES_MAX + names + inputs + outputs;
}

/** Returns a copy that has no byte arrays but the group and the options. */
export function abridge(job: JobRecord): JobRecord {
  return {
    ...job,
    key: EMPTY_BYTES,
    lock: EMPTY_BYTES,
    workerName: EMPTY_BYTES,
    metadata: EMPTY_BYTES,
    payload: EMPTY_BYTES,
    parent: EMPTY_BYTES,
    failedChild: EMPTY_BYTES,
    progress: EMPTY_BYTES,
    errors: EMPTY_BYTES,
    stack: EMPTY_BYTES,
    result: EMPTY_BYTES,
  };
}

function writeText(writer: ByteWriter, bytes: Uint8Array): void {
  writer.varint(bytes.length);
  if (bytes.length > 0) writer.raw(bytes);
}

function readText(reader: ByteReader, maxLength = COMMAND_BYTES_MAX): Uint8Array {
  const length = reader.varint();
  return length === 0 ? EMPTY_BYTES : reader.raw(length, maxLength);
}
