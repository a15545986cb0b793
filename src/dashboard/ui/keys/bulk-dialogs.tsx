/** Export, import, deletion and revert of many keys, each with a preview. */
import { useState } from "preact/hooks";
import { DASHBOARD_CHUNK_BYTES } from "../../limits.ts";
import type { ByteString, PrefixSummary, RevertPreview } from "../../protocol.ts";
import { Diff } from "../components/code.tsx";
import { Dialog, download } from "../components/controls.tsx";
import { Badge, Facts, Footnote, Loaded, Notice, Table } from "../components/layout.tsx";
import { showKey, toBase64 } from "../formats/bytes.ts";
import { formatBytes, formatCount, plural } from "../formats/units.ts";
import { call } from "../state/api.ts";
import { useCall, useQuery } from "../state/query.ts";
import { linkWith, navigate } from "../state/route.ts";

/** Maximum size of an export or import, which the browser holds in memory. */
const DASHBOARD_FILE_BYTES_MAX = 256 << 20;
/** Diffs that the preview of a revert shows at first. The others are computed when they are opened. */
const PREVIEW_OPEN_DIFFS = 5;
const NEWLINE = 10;
const REVERT_TONES = { create: "good", update: "info", delete: "bad" } as const;

const describePrefix = (prefix: ByteString) => showKey(prefix) || "all keys";
const tooLarge = (command: string) =>
  new Error(`the file exceeds ${formatBytes(DASHBOARD_FILE_BYTES_MAX)}; run d-engine ${command} instead`);

function KeySample({ summary: { sample, count, revision } }: { summary: PrefixSummary }) {
  return (
    <div class="card short">
      <Table label="Preview" columns={[`${plural(count, "key")} at revision ${revision}`]}>
        {sample.map((key) => (
          <tr>
            <td>
              <code>{showKey(key)}</code>
            </td>
          </tr>
        ))}
      </Table>
      {count > sample.length && <Footnote>The first {sample.length} are listed.</Footnote>}
    </div>
  );
}

export function ExportDialog({ prefix, revision }: { prefix: ByteString; revision: number | undefined }) {
  const query = useCall("summarize", { prefix, revision });
  const save = async (signal: AbortSignal) => {
    const summary = query.data!;
    const parts: string[] = [];
    for (let start: ByteString | undefined = prefix, length = 0; start !== undefined;) {
      const { lines, next }: { lines: string; next: ByteString | undefined } = await call(
        "export",
        { prefix, start, revision: summary.revision },
        signal,
      );
      if ((length += lines.length) > DASHBOARD_FILE_BYTES_MAX) throw tooLarge("export");
      parts.push(lines);
      start = next;
    }
    download(`${prefix.match(/\w+/g)?.join("-") ?? "keys"}-${summary.revision}.jsonl`, parts);
    return `Exported ${plural(summary.count, "key")}`;
  };
  return (
    <Dialog title={`Export ${describePrefix(prefix)}`} confirm="Download" action={query.data && save}>
      <p>
        The file has one JSON object per line, like the output of <code>d-engine export</code>.
      </p>
      <Loaded query={query}>{(summary) => <KeySample summary={summary} />}</Loaded>
    </Dialog>
  );
}

export function DeletePrefixDialog({ prefix }: { prefix: ByteString }) {
  const query = useCall("summarize", { prefix });
  const { count = 0, revision = 0, managed = 0, examined = 0 } = query.data ?? {};
  const remove = async () => `Deleted ${plural((await call("deletePrefix", { prefix, revision })).deleted, "key")}`;
  return (
    <Dialog
      title={`Delete everything under ${showKey(prefix)}?`}
      confirm={query.data ? `Delete ${plural(count, "key")}` : "Delete"}
      isDestructive
      action={count > 0 && remove}
    >
      <p>Nothing is deleted if a key under it is written after this preview. To undo the deletion, use time travel and revert.</p>
      <Loaded query={query}>{(summary) => <KeySample summary={summary} />}</Loaded>
      {(managed > 0 || examined < count) && (
        <Notice tone="warn">
          {managed > 0
            ? `This includes ${examined < count ? "at least " : ""}${plural(managed, "key")}`
            : "This may include keys"}{" "}
          of leases, locks or schedules. Deleting those can break mutual exclusion, and cannot be reverted.
        </Notice>
      )}
    </Dialog>
  );
}

export function RevertDialog({ prefix, revision }: { prefix: ByteString; revision: number }) {
  const query = useCall("previewRevert", { prefix, revision });
  const { count = 0, skipped = 0, digest = "" } = query.data ?? {};
  const revert = async () => {
    const { applied, conflicts } = await call("revert", { prefix, revision, digest });
    if (conflicts > 0) throw new Error(`reverted ${plural(applied, "key")}, and kept ${conflicts} that changed in the meantime`);
    navigate(linkWith({ rev: undefined }));
    return `Reverted ${plural(applied, "key")}`;
  };
  return (
    <Dialog
      title={`Revert ${describePrefix(prefix)} to revision ${revision}?`}
      confirm={count > 0 ? `Revert ${plural(count, "key")}` : "Revert"}
      action={count > 0 && revert}
    >
      <Loaded query={query}>
        {({ sample }) =>
          count === 0 ? (
            <p>There is nothing to revert.</p>
          ) : (
            <div class="card preview" role="group" aria-label="Preview" tabIndex={0}>
              {sample.map((change, at) => (
                <RevertedKey key={change.key} change={change} startsOpen={at < PREVIEW_OPEN_DIFFS} />
              ))}
              {count > sample.length && <Footnote>And {formatCount(count - sample.length)} more.</Footnote>}
            </div>
          )
        }
      </Loaded>
      {skipped > 0 && <p class="muted">Left alone: {plural(skipped, "key")} of leases, locks or schedules.</p>}
    </Dialog>
  );
}

function RevertedKey({
  change: { key, kind, values },
  startsOpen,
}: {
  change: RevertPreview["sample"][number];
  startsOpen: boolean;
}) {
  const [isOpen, setOpen] = useState(startsOpen);
  return (
    <details open={isOpen} onToggle={({ currentTarget }) => setOpen(currentTarget.open)}>
      <summary class="toolbar">
        <Badge tone={REVERT_TONES[kind]}>{kind}</Badge> <code>{showKey(key)}</code>
      </summary>
      {values ? (
        isOpen && <Diff before={values[0]} after={values[1]} />
      ) : (
        <Footnote>Too large to preview here. See the key's history.</Footnote>
      )}
    </details>
  );
}

/** Sends the file in chunks of whole lines, and adds up the results. */
async function sendFile(name: "previewImport" | "import", file: File, overwrite: boolean, signal: AbortSignal) {
  if (file.size > DASHBOARD_FILE_BYTES_MAX) throw tooLarge("import");
  const bytes = new Uint8Array(await file.arrayBuffer());
  const total = { created: 0, updated: 0, unchanged: 0, conflicts: 0, skipped: 0 };
  for (let [start, line] = [0, 1]; start < bytes.length;) {
    const chunk = bytes.subarray(start, bytes.indexOf(NEWLINE, start + DASHBOARD_CHUNK_BYTES) + 1 || undefined);
    if (signal.aborted) throw new Error(`the import was cancelled before line ${line}`);
    const result = await call(name, { lines: toBase64(chunk), overwrite }).catch((error: Error) => {
      if (line > 1) error.message = `in the part that starts at line ${line}: ${error.message}`;
      throw error;
    });
    for (const outcome of Object.keys(total) as (keyof typeof total)[]) total[outcome] += result[outcome];
    start += chunk.length;
    line += chunk.filter((byte) => byte === NEWLINE).length;
  }
  return total;
}

export function ImportDialog() {
  const [file, setFile] = useState<File>();
  const [overwrite, setOverwrite] = useState(false);
  const query = useQuery(
    [file?.name, file?.size, file?.lastModified, overwrite],
    async (signal) => file && sendFile("previewImport", file, overwrite, signal),
  );
  const count = query.data === undefined ? 0 : query.data.created + query.data.updated;
  const apply = async (signal: AbortSignal) => {
    const { created, updated, conflicts } = await sendFile("import", file!, overwrite, signal);
    return `Imported ${plural(created + updated, "key")}${conflicts > 0 ? `, and kept ${conflicts} with another value` : ""}`;
  };
  return (
    <Dialog title="Import keys" confirm={count > 0 ? `Import ${plural(count, "key")}` : "Import"} action={count > 0 && apply}>
      <label>
        File
        <input type="file" onChange={({ currentTarget }) => setFile(currentTarget.files?.[0])} />
      </label>
      <p class="muted">
        One <code>{'{"key": "…", "value": "…"}'}</code> per line, as in an export. An import is not atomic, but is safe to repeat.
      </p>
      <label class="row">
        <input type="checkbox" checked={overwrite} onChange={() => setOverwrite(!overwrite)} /> Overwrite keys that have another
        value
      </label>
      {file && (
        <div class="card">
          <Loaded query={query}>
            {(preview) =>
              preview && (
                <Facts
                  facts={{
                    "To create": preview.created,
                    "To overwrite": preview.updated,
                    Unchanged: preview.unchanged,
                    "Different, but kept": preview.conflicts,
                    "Leased or reserved": preview.skipped,
                  }}
                />
              )
            }
          </Loaded>
        </div>
      )}
    </Dialog>
  );
}
