/** `locks` lists lock holders and waiters. */
import { NO_ID } from "../../api/schema/messages.ts";
import { isLockKey } from "../../client/recipes/locks/candidates.ts";
import { decodeText, encodeText } from "../../host/text.ts";
import { ASKING_OPTIONS, withRemote } from "../remote.ts";
import { isJson, type ProgramCommand } from "../command.ts";
import { EXIT } from "../exit.ts";
import { prefixRangeEnd } from "../key-range.ts";
import { shown, table, type KeyValueMessage } from "../output.ts";
import { pages } from "../range-pages.ts";

/** Maximum number of keys scanned. */
const LOCK_KEYS_MAX = 100_000;

async function* keysOf(answers: ReturnType<typeof pages>): AsyncGenerator<KeyValueMessage> {
  for await (const { kvs } of answers) yield* kvs;
}

export const locks: ProgramCommand = {
  spec: {
    name: "locks",
    summary:
      "List locks and elections with their holder or leader and number of waiters. Looks for NAME/LEASE keys attached to that lease.",
    words: [{ name: "prefix", optional: true }],
    options: ASKING_OPTIONS,
  },
  run: async (line, world) => {
    const prefix = encodeText(line.optionalWord("prefix") ?? "");
    const interval =
      prefix.length === 0
        ? { key: Uint8Array.of(0), range_end: Uint8Array.of(0) }
        : { key: prefix, range_end: prefixRangeEnd(prefix) };
    const byName = new Map<string, KeyValueMessage[]>();
    let left = LOCK_KEYS_MAX;
    await withRemote(line, world, async (remote) => {
      for await (const kv of keysOf(pages(remote, interval))) {
        if (left-- <= 0) {
          world.say(`only the first ${LOCK_KEYS_MAX} keys were looked at; give a PREFIX to see others`);
          break;
        }
        const [, name] = /^(.*)\/[^/]+$/s.exec(decodeText(kv.key) ?? "") ?? [];
        if (name === undefined || kv.lease === NO_ID || !isLockKey({ keyBytes: kv.key, lease: kv.lease })) continue;
        const holders = byName.get(name);
        if (holders === undefined) byName.set(name, [kv]);
        else holders.push(kv);
      }
    });
    const found = [...byName].map(([name, kvs]) => {
      const [holder, ...waiting] = kvs.toSorted((left, right) => left.create_revision - right.create_revision);
      return {
        name,
        lease: holder?.lease ?? "",
        token: holder?.create_revision ?? 0,
        value: shown(holder?.value ?? new Uint8Array(0)),
        waiting: waiting.length,
      };
    });
    if (isJson(line, world)) await world.print(`${JSON.stringify(found)}\n`);
    else if (found.length > 0)
      await world.print(
        table([
          ["name", "held by lease", "token", "waiting", "value"],
          ...found.map(({ name, lease, token, waiting, value }) => [name, lease, String(token), String(waiting), value]),
        ]),
      );
    return found.length === 0 ? EXIT.no : EXIT.done;
  },
};
