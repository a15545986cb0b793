/** `locks` and `semaphores` list holders and waiters. */
import type { KeyRange, KeyValue } from "../../client/kv.ts";
import { isLockKey } from "../../recipes/locks/lock-keys.ts";
import { findHolders, parseLockValue } from "../../recipes/locks/lock-values.ts";
import { SEMAPHORES_PREFIX } from "../../recipes/locks/semaphore.ts";
import { DISTRIBUTIONS_PREFIX } from "../../recipes/distributions/distribution-keys.ts";
import { QUEUES_PREFIX } from "../../recipes/queues/queue-keys.ts";
import { decodeText } from "../../host/text.ts";
import { withClient } from "../client.ts";
import type { CommandLine } from "../command-line.ts";
import { isJson, type CliCommand, type ProcessIo } from "../command.ts";
import { EXIT, type ExitCode } from "../exit.ts";
import { prefixOf } from "../key-range.ts";
import { formatBytes } from "../output.ts";
import { REQUEST_OPTIONS } from "../remote.ts";
import { LOCKS_SCAN_KEYS_MAX } from "../limits.ts";
import { formatRows, namespaceOption } from "../recipe-command.ts";

/** One row of output. A shared lock or a semaphore has a row for each holder. */
interface Holder {
  readonly name: string;
  readonly lease: string;
  readonly token: number;
  readonly value: string;
  readonly waiting: number;
  readonly isShared: boolean;
  readonly permits: number;
}

export const locks: CliCommand = {
  spec: {
    name: "locks",
    summary:
      "List locks and elections with their holder or leader and number of waiters. Looks for NAME/LEASE keys attached to that lease.",
    positionals: [{ name: "prefix", optional: true }],
    options: REQUEST_OPTIONS,
    notes: ["A shared lock has one row per holder."],
  },
  run: async (line, io) => {
    const holders = (await readHolders(line, io, prefixOf(line)))
      .filter(({ name }) => isLockName(name))
      .map(({ name, lease, token, value, waiting, isShared }) => {
        return { name, lease, token, value, waiting, mode: isShared ? "shared" : "exclusive" };
      });
    const rows = holders.map(({ name, mode, lease, token, waiting, value }) => [name, mode, lease, token, waiting, value]);
    return print(line, io, holders, [["name", "mode", "holder lease", "token", "waiting", "value"], ...rows]);
  },
};

export const semaphores: CliCommand = {
  spec: {
    name: "semaphores",
    summary: "List the semaphores whose name starts with PREFIX, with one row per held permit, and their number of waiters.",
    positionals: [{ name: "prefix", optional: true }],
    options: [namespaceOption("semaphore"), ...REQUEST_OPTIONS],
  },
  run: async (line, io) => {
    const root = (line.text("namespace") ?? "") + SEMAPHORES_PREFIX;
    const holders = (await readHolders(line, io, { prefix: root + (line.optionalPositional("prefix") ?? "") })).map(
      ({ name, permits, lease, token, waiting, value }) => ({
        name: name.slice(root.length),
        permits,
        lease,
        token,
        waiting,
        owner: value,
      }),
    );
    const rows = holders.map(({ name, permits, lease, token, waiting, owner }) => [name, permits, lease, token, waiting, owner]);
    return print(line, io, holders, [["name", "permits", "holder lease", "token", "waiting", "owner"], ...rows]);
  },
};

/** Returns false for the keys of other recipes that are laid out like a lock. */
function isLockName(name: string): boolean {
  const isQueueWorker = name.includes(QUEUES_PREFIX) && name.endsWith("/run/workers");
  return !isQueueWorker && !name.includes(SEMAPHORES_PREFIX) && !name.includes(DISTRIBUTIONS_PREFIX);
}

async function readHolders(line: CommandLine, io: ProcessIo, range: KeyRange): Promise<Holder[]> {
  const byName = new Map<string, KeyValue[]>();
  let remaining = LOCKS_SCAN_KEYS_MAX;
  await withClient(line, io, async ({ client, signal }) => {
    for await (const kv of client.scan(range, { signal })) {
      if (remaining-- <= 0) {
        io.printStderr(`scanned only the first ${LOCKS_SCAN_KEYS_MAX} keys; specify a PREFIX to see others`);
        break;
      }
      const [, name] = /^(.*)\/[^/]+$/s.exec(decodeText(kv.keyBytes) ?? "") ?? [];
      if (name === undefined || !isLockKey(kv)) continue;
      const candidates = byName.get(name);
      if (candidates === undefined) byName.set(name, [kv]);
      else candidates.push(kv);
    }
  });
  return [...byName].flatMap(([name, candidates]) => {
    const holders = findHolders(candidates);
    const waiting = candidates.length - holders.length;
    return holders.map(({ lease = "", createRevision: token, value }) => {
      const { owner, isShared, permits } = parseLockValue(value);
      return { name, lease, token, value: formatBytes(owner), waiting, isShared, permits };
    });
  });
}

async function print(
  line: CommandLine,
  io: ProcessIo,
  json: readonly object[],
  table: readonly (string | number)[][],
): Promise<ExitCode> {
  if (isJson(line, io)) await io.print(`${JSON.stringify(json)}\n`);
  else if (json.length > 0) await io.print(formatRows(table));
  return json.length === 0 ? EXIT.negative : EXIT.ok;
}
