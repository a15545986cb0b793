/** `history` shows the versions of keys, with their timestamps and authors. */
import { withClient, NAMESPACE_OPTION } from "../client.ts";
import { printResult, parseInteger, choiceOption, type CliCommand } from "../command.ts";
import { EXIT } from "../exit.ts";
import { jsonBytes, jsonKey, formatTable, formatCell } from "../output.ts";
import type { KeyVersion } from "../../client/kv.ts";
import { serverCommand } from "../connection.ts";
import { HISTORY_LIMIT_DEFAULT } from "../limits.ts";

export const history: CliCommand = serverCommand("history <key>")
  .description("Show the retained versions of KEY, with the time and author of each. Exits with status 1 if there are none.")
  .notes(
    "The kind is put, delete, expiry (TTL elapsed) or revocation (lease revoked). " +
      "The author is - if no user made the change: auth",
    "was disabled, or the embedding application made it. Times and authors of old revisions are discarded. etcd has neither.",
  )
  .option("-p, --prefix", "Match all keys with the prefix KEY")
  .option("--limit <n>", `Maximum number of versions, or 0 for all. Default: ${HISTORY_LIMIT_DEFAULT}`, parseInteger)
  .addOption(
    choiceOption("--order <order>", "Sort order: newest first (descend) or oldest first (ascend). Default: descend", [
      "descend",
      "ascend",
    ]),
  )
  .addOption(NAMESPACE_OPTION)
  .runs(async (line, io) => {
    const name = line.nonEmptyPositional("key");
    const isPrefix = line.flag("prefix");
    const limit = line.number("limit", { min: 0 }) ?? HISTORY_LIMIT_DEFAULT;
    const { versions, more } = await withClient(line, io, (client, signal) => {
      const all = client.scanHistory(isPrefix ? { prefix: name } : name, { signal });
      return selectVersions(all, limit || Number.POSITIVE_INFINITY, line.text("order") === "ascend");
    });
    const json = versions.map(({ revision, writtenAt: time, key, kind, value, author }) => {
      return { revision, time, key: isPrefix ? jsonKey(key) : undefined, kind, value: value && jsonBytes(value), author };
    });
    const rows = versions.map(({ revision, writtenAt, key, kind, value = "", author = "-" }) => {
      return [revision, writtenAt?.toISOString() ?? "-", kind, ...[author, ...(isPrefix ? [key] : []), value].map(formatCell)];
    });
    const header = ["revision", "time", "kind", "author", ...(isPrefix ? ["key"] : []), "value"];
    await printResult(line, io, { versions: json, more }, rows.length === 0 ? "" : formatTable([header, ...rows]));
    if (more) io.printStderr(`showing only ${limit} versions; use --limit 0 to show all`);
    if (versions.length === 0 && !isPrefix && name.endsWith("/")) io.printStderr("use --prefix to show the keys under KEY");
    return versions.length === 0 ? EXIT.negative : EXIT.ok;
  });

/** Keeps at most twice `limit` versions in memory. Those from before the start of history arrive in key order. */
async function selectVersions(
  all: AsyncIterable<KeyVersion>,
  limit: number,
  isOldestFirst: boolean,
): Promise<{ readonly versions: readonly KeyVersion[]; readonly more: boolean }> {
  const select = (some: readonly KeyVersion[]): KeyVersion[] =>
    some.toSorted((a, b) => (isOldestFirst ? a.revision - b.revision : b.revision - a.revision)).slice(0, limit);
  let versions: KeyVersion[] = [];
  let count = 0;
  for await (const version of all) {
    count++;
    if (versions.push(version) > 2 * limit) versions = select(versions);
  }
  return { versions: select(versions), more: count > limit };
}
