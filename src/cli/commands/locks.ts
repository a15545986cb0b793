/** `locks` lists lock holders and waiters. */
import type { KeyValue } from "../../client/kv.ts";
import { isLockKey } from "../../client/recipes/locks/candidates.ts";
import { decodeText } from "../../host/text.ts";
import { withClient } from "../client.ts";
import { isJson, type ProgramCommand } from "../command.ts";
import { EXIT } from "../exit.ts";
import { prefixOf } from "../key-range.ts";
import { shown, table } from "../output.ts";
import { ASKING_OPTIONS } from "../remote.ts";

/** Maximum number of keys scanned. */
const LOCK_KEYS_MAX = 100_000;

export const locks: ProgramCommand = {
  spec: {
    name: "locks",
    summary:
      "List locks and elections with their holder or leader and number of waiters. Looks for NAME/LEASE keys attached to that lease.",
    words: [{ name: "prefix", optional: true }],
    options: ASKING_OPTIONS,
  },
  run: async (line, world) => {
    const byName = new Map<string, KeyValue[]>();
    let left = LOCK_KEYS_MAX;
    await withClient(line, world, async ({ client, signal }) => {
      for await (const kv of client.scan(prefixOf(line), { signal })) {
        if (left-- <= 0) {
          world.say(`scanned only the first ${LOCK_KEYS_MAX} keys; specify a PREFIX to see others`);
          break;
        }
        const [, name] = /^(.*)\/[^/]+$/s.exec(decodeText(kv.keyBytes) ?? "") ?? [];
        if (name === undefined || !isLockKey(kv)) continue;
        const holders = byName.get(name);
        if (holders === undefined) byName.set(name, [kv]);
        else holders.push(kv);
      }
    });
    const found = [...byName].map(([name, kvs]) => {
      const [holder, ...waiting] = kvs.toSorted((left, right) => left.createRevision - right.createRevision);
      return {
        name,
        lease: holder?.lease ?? "",
        token: holder?.createRevision ?? 0,
        value: shown(holder?.value ?? new Uint8Array(0)),
        waiting: waiting.length,
      };
    });
    if (isJson(line, world)) await world.print(`${JSON.stringify(found)}\n`);
    else if (found.length > 0)
      await world.print(
        table([
          ["name", "holder lease", "token", "waiting", "value"],
          ...found.map(({ name, lease, token, waiting, value }) => [name, lease, String(token), String(waiting), value]),
        ]),
      );
    return found.length === 0 ? EXIT.no : EXIT.done;
  },
};
