/** `history` shows the versions of a key and their authors. */
import type { ProtoMessage } from "../../wire/schema/messages.ts";
import { encodeText } from "../../host/text.ts";
import { GrpcStatus, RpcError } from "../../rpc/index.ts";
import { printResult, type CliCommand } from "../command.ts";
import { EXIT, ExitError, usageError } from "../exit.ts";
import { jsonBytes, formatBytes, formatTable } from "../output.ts";
import { REQUEST_OPTIONS, withRemote, type Remote } from "../remote.ts";
import { HISTORY_LIMIT_DEFAULT } from "../limits.ts";

type Version = ProtoMessage<"d_engine.remote.Version">;

/** The index in this list is the wire value. */
const KINDS = ["put", "delete", "expiry", "revocation"];

export const history: CliCommand = {
  spec: {
    name: "history",
    summary: "Show the retained versions of KEY and the author of each. Exits with status 1 if there are none.",
    positionals: [{ name: "key" }],
    options: [
      { name: "limit", kind: "number", help: `Maximum number of versions, or 0 for all. Default: ${HISTORY_LIMIT_DEFAULT}` },
      {
        name: "order",
        kind: "text",
        choices: ["descend", "ascend"],
        help: "Sort order: newest first (descend) or oldest first (ascend). Default: descend",
      },
      ...REQUEST_OPTIONS,
    ],
    notes: [
      "The kind is put, delete, expiry (TTL elapsed) or revocation (lease revoked). The author is - if no user made the change: auth",
      "was disabled, or the embedding application made it. Authors of old revisions are discarded. etcd does not support this command.",
    ],
  },
  run: (line, io) => {
    const key = line.positional("key");
    const limit = line.number("limit") ?? HISTORY_LIMIT_DEFAULT;
    if (key === "") throw usageError("KEY must not be empty");
    if (limit < 0) throw usageError("--limit cannot be negative");
    return withRemote(line, io, async (remote) => {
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
        quoteMultiline(author || "-"),
        quoteMultiline(formatBytes(value)),
      ]);
      const text = rows.length === 0 ? "" : formatTable([["revision", "kind", "author", "value"], ...rows]);
      await printResult(line, io, { versions: json, more }, text);
      if (more) io.printStderr(`showing only ${limit} versions; use --limit 0 to show all`);
      return versions.length === 0 ? EXIT.negative : EXIT.ok;
    });
  },
};

/** Quotes multi-line text, so that a value cannot forge a row attributed to another user. */
const quoteMultiline = (text: string): string => (/[\n\r]/.test(text) ? JSON.stringify(text) : text);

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
    const page = await remote
      .call("d_engine.remote.Remote", "History", { key: encodeText(key), ...bounds })
      .catch(explainUnsupported);
    bounds = { from_revision: page.next_revision, to_revision: page.to_revision };
    versions.push(...page.versions);
    const excess = Math.max(0, versions.length - limit);
    versions.splice(isOldestFirst ? limit : 0, excess);
    more ||= excess > 0;
  } while (bounds.from_revision !== 0 && !(more && isOldestFirst));
  return { versions: isOldestFirst ? versions : versions.toReversed(), more };
}

function explainUnsupported(error: unknown): never {
  if (!RpcError.is(error) || error.code !== GrpcStatus.UNIMPLEMENTED) throw error;
  throw new ExitError(EXIT.rejected, "this server does not support key history: try watch KEY --rev REVISION");
}
