/** `history` shows the versions of a key and their authors. */
import type { ProtoMessage } from "../../api/schema/messages.ts";
import { encodeText } from "../../host/text.ts";
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { jsonBytes, shown, table } from "../output.ts";
import { ASKING_OPTIONS, withRemote, type Remote } from "../remote.ts";

type Version = ProtoMessage<"d_engine.remote.Version">;

const LIMIT = 100;
/** The index in this list is the wire value. */
const KINDS = ["put", "delete", "expiry", "revocation"];

export const history: ProgramCommand = {
  spec: {
    name: "history",
    summary: "Show the retained versions of KEY and the author of each. Exits with status 1 if there are none.",
    words: [{ name: "key" }],
    options: [
      { name: "limit", kind: "number", help: `Maximum number of versions, or 0 for all. Default: ${LIMIT}` },
      {
        name: "order",
        kind: "text",
        choices: ["descend", "ascend"],
        help: "Sort order: newest first (descend) or oldest first (ascend). Default: descend",
      },
      ...ASKING_OPTIONS,
    ],
    notes: [
      "The kind is put, delete, expiry (TTL elapsed) or revocation (lease revoked). The author is - if no user made the change: auth",
      "was disabled, or the embedding application made it. Authors of old revisions are discarded. etcd does not support this command.",
    ],
  },
  run: (line, world) => {
    const key = line.word("key");
    const limit = line.number("limit") ?? LIMIT;
    if (key === "") throw usageError("KEY must not be empty");
    if (limit < 0) throw usageError("--limit cannot be negative");
    return withRemote(line, world, async (remote) => {
      const { versions, more } = await readVersions(
        remote,
        key,
        limit || Number.POSITIVE_INFINITY,
        line.text("order") === "ascend",
      );
      const json = versions.map(({ revision, kind, value, author }) => ({
        revision,
        kind: KINDS[kind],
        ...(kind === 0 ? { value: jsonBytes(value) } : {}),
        ...(author === "" ? {} : { author }),
      }));
      const rows = versions.map(({ revision, kind, value, author }) => [
        String(revision),
        KINDS[kind] ?? "",
        oneLine(author || "-"),
        oneLine(shown(value)),
      ]);
      const text = rows.length === 0 ? "" : table([["revision", "kind", "author", "value"], ...rows]);
      await printAnswer(line, world, { versions: json, more }, text);
      if (more) world.say(`showing only ${limit} versions; use --limit 0 to show all`);
      return versions.length === 0 ? EXIT.no : EXIT.done;
    });
  },
};

/** Quotes multi-line text, so that a value cannot forge a row attributed to another user. */
const oneLine = (text: string): string => (/[\n\r]/.test(text) ? JSON.stringify(text) : text);

async function readVersions(
  remote: Remote,
  key: string,
  limit: number,
  isOldestFirst: boolean,
): Promise<{ readonly versions: readonly Version[]; readonly more: boolean }> {
  const versions: Version[] = [];
  let more = false;
  let bounds = { from_revision: 0, to_revision: 0 };
  do {
    const page = await remote.call("d_engine.remote.Remote", "History", { key: encodeText(key), ...bounds }).catch(explain);
    bounds = { from_revision: page.next_revision, to_revision: page.to_revision };
    versions.push(...page.versions);
    const excess = Math.max(0, versions.length - limit);
    versions.splice(isOldestFirst ? limit : 0, excess);
    more ||= excess > 0;
  } while (bounds.from_revision !== 0 && !(more && isOldestFirst));
  return { versions: isOldestFirst ? versions : versions.toReversed(), more };
}

function explain(error: unknown): never {
  if (!RpcError.is(error) || error.code !== GrpcStatus.UNIMPLEMENTED) throw error;
  throw new ExitError(EXIT.refused, "this server does not support key history: try watch KEY --rev REVISION");
}
