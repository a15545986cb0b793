/** `locks` lists lock holders and waiters. */
import type { KeyValue } from "../../client/kv.ts";
import { isLockKey } from "../../recipes/locks/lock-keys.ts";
import { decodeText } from "../../host/text.ts";
import { withClient } from "../client.ts";
import { isJson, type CliCommand } from "../command.ts";
import { EXIT } from "../exit.ts";
import { prefixOf } from "../key-range.ts";
import { formatBytes, formatTable } from "../output.ts";
import { REQUEST_OPTIONS } from "../remote.ts";
import { LOCKS_SCAN_KEYS_MAX } from "../limits.ts";

export const locks: CliCommand = {
  spec: {
    name: "locks",
    summary:
      "List locks and elections with their holder or leader and number of waiters. Looks for NAME/LEASE keys attached to that lease.",
    positionals: [{ name: "prefix", optional: true }],
    options: REQUEST_OPTIONS,
  },
  run: async (line, io) => {
    const byName = new Map<string, KeyValue[]>();
    let remaining = LOCKS_SCAN_KEYS_MAX;
    await withClient(line, io, async ({ client, signal }) => {
      for await (const kv of client.scan(prefixOf(line), { signal })) {
        if (remaining-- <= 0) {
          io.printStderr(`scanned only the first ${LOCKS_SCAN_KEYS_MAX} keys; specify a PREFIX to see others`);
          break;
        }
        const [, name] = /^(.*)\/[^/]+$/s.exec(decodeText(kv.keyBytes) ?? "") ?? [];
        if (name === undefined || !isLockKey(kv)) continue;
        const holders = byName.get(name);
        if (holders === undefined) byName.set(name, [kv]);
        else holders.push(kv);
      }
    });
    const summaries = [...byName].map(([name, kvs]) => {
      const [holder, ...waiting] = kvs.toSorted((left, right) => left.createRevision - right.createRevision);
      return {
        name,
        lease: holder?.lease ?? "",
        token: holder?.createRevision ?? 0,
        value: formatBytes(holder?.value ?? new Uint8Array(0)),
        waiting: waiting.length,
      };
    });
    if (isJson(line, io)) await io.print(`${JSON.stringify(summaries)}\n`);
    else if (summaries.length > 0)
      await io.print(
        formatTable([
          ["name", "holder lease", "token", "waiting", "value"],
          ...summaries.map(({ name, lease, token, waiting, value }) => [name, lease, String(token), String(waiting), value]),
        ]),
      );
    return summaries.length === 0 ? EXIT.negative : EXIT.ok;
  },
};
