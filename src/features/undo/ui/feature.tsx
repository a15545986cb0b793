/** Export, import and revert of keys, each with a preview. */
import { useState } from "preact/hooks";
import { DASHBOARD_CHUNK_BYTES } from "../../../dashboard/limits.ts";
import type { ByteString } from "../../../dashboard/protocol.ts";
import { Diff } from "../../../dashboard/ui/components/code.tsx";
import { Dialog, download, DialogButton, Field } from "../../../dashboard/ui/components/controls.tsx";
import { Badge, Facts, Footnote, Loaded } from "../../../dashboard/ui/components/layout.tsx";
import { showKey, toBase64 } from "../../../dashboard/ui/formats/bytes.ts";
import { formatBytes, formatCount, plural } from "../../../dashboard/ui/formats/units.ts";
import { call, type Result } from "../../../dashboard/ui/state/api.ts";
import { useCall, useQuery } from "../../../dashboard/ui/state/query.ts";
import { linkWith, navigate } from "../../../dashboard/ui/state/route.ts";
import type { UiFeature, Slots } from "../../../dashboard/ui/components/slot.tsx";
import { KeySample } from "../../../dashboard/ui/keys/key-dialogs.tsx";
import { linkToKey } from "../../../dashboard/ui/keys/links.tsx";
import type { RevertPreview } from "../dashboard/feature.ts";

/** Maximum size of an export or import, which the browser holds in memory. */
const DASHBOARD_FILE_BYTES_MAX = 256 << 20;
/** Diffs that the preview of a revert shows at first. The others are computed when they are opened. */
const PREVIEW_OPEN_DIFFS = 5;
const NEWLINE = 10;
const REVERT_TONES = { create: "good", update: "info", delete: "bad" } as const;

const describePrefix = (prefix: ByteString) => showKey(prefix) || "all keys";
const tooLarge = (command: string) =>
  new Error(`the file exceeds ${formatBytes(DASHBOARD_FILE_BYTES_MAX)}; run d-engine ${command} instead`);

type RevertedChange = RevertPreview["sample"][number];

export const UNDO_UI: UiFeature = {
  keysAction: () => <DialogButton opens={<ImportDialog />}>Import</DialogButton>,
  directoryAction: ({ prefix, revision, hasKeys, canWrite }) => (
    <>
      {hasKeys && <DialogButton opens={<ExportDialog prefix={prefix} revision={revision} />}>Export</DialogButton>}
      {canWrite && revision !== undefined && (
        <DialogButton kind="primary" opens={<RevertDialog prefix={prefix} revision={revision} />}>
          Revert to this revision
        </DialogButton>
      )}
    </>
  ),
  versionAction: (version) => (
    <DialogButton kind={version.isInHistory ? undefined : "primary"} opens={<RestoreDialog {...version} />}>
      Revert to this {version.isInHistory ? "version" : "revision"}
    </DialogButton>
  ),
};

function RestoreDialog({ name, value, revision }: Slots["versionAction"]) {
  const query = useCall("get", { key: name });
  const restore = async () => {
    await call("restore", { key: name, revision, modRevision: query.data!.stored?.modRevision ?? 0 });
    navigate(linkToKey(name, { rev: undefined, tab: "history" }));
    return `Reverted ${showKey(name)}`;
  };
  return (
    <Dialog title={`Revert ${showKey(name)} to revision ${revision}?`} confirm="Revert" action={query.data && restore}>
      <p>The old value is written as a new version, with these changes:</p>
      <div class="card short">
        <Loaded query={query}>{({ stored }) => <Diff before={stored?.value} after={value} />}</Loaded>
      </div>
    </Dialog>
  );
}

function ExportDialog({ prefix, revision }: { prefix: ByteString; revision: number | undefined }) {
  const query = useCall("summarize", { prefix, revision });
  const save = async (signal: AbortSignal) => {
    const summary = query.data!;
    const parts: string[] = [];
    for (let start: ByteString | undefined = prefix, length = 0; start !== undefined;) {
      const { lines, next }: Result<"export"> = await call("export", { prefix, start, revision: summary.revision }, signal);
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

function RevertDialog({ prefix, revision }: { prefix: ByteString; revision: number }) {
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

function RevertedKey({ change: { key, kind, values }, startsOpen }: { change: RevertedChange; startsOpen: boolean }) {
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

function ImportDialog() {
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
      <Field label="File" type="file" onChange={({ currentTarget }) => setFile(currentTarget.files?.[0])} />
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
