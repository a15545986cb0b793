/** One key: its value and its history. */
import { useMemo } from "preact/hooks";
import type { ByteString, KeyChange, StoredValue } from "../../protocol.ts";
import { Diff, Value } from "../components/code.tsx";
import { DialogButton, download } from "../components/controls.tsx";
import { Badge, Card, Empty, Facts, Footnote, Loaded, Tabs, Button } from "../components/layout.tsx";
import { fromBase64 } from "../formats/bytes.ts";
import { formatBytes, formatTime } from "../formats/units.ts";
import { listFormats } from "../formats/values.ts";
import { POLL_MS } from "../limits.ts";
import type { Json } from "../state/api.ts";
import { useCall } from "../state/query.ts";
import { linkWith, route } from "../state/route.ts";
import { coversKey, useSession } from "../state/session.ts";
import { DeleteDialog, EditDialog } from "./key-dialogs.tsx";
import { Breadcrumbs, directoryOf, nameIn } from "./links.tsx";
import { Slot } from "../components/slot.tsx";

const CHANGE_LABELS = { put: "put", delete: "deleted", expiry: "expired", revocation: "revoked" };

export const ChangeBadge = ({ kind }: { kind: KeyChange["kind"] }) => (
  <Badge tone={kind === "put" ? "good" : kind === "delete" ? "bad" : "warn"}>{CHANGE_LABELS[kind]}</Badge>
);

export function KeyPanel({ name, revision }: { name: ByteString; revision: number | undefined }) {
  const { tab = "value" } = route.use().params;
  const query = useCall("get", { key: name, revision }, revision === undefined ? POLL_MS : undefined);
  const stored = query.data?.stored;
  const canWrite = coversKey(useSession().writable, name);
  const actions = (
    <>
      <Tabs label="View" param="tab" options={["value", "history"]} current={tab} />
      {canWrite &&
        stored &&
        (revision === undefined ? (
          <>
            <DialogButton opens={<EditDialog name={name} stored={stored} />}>Edit</DialogButton>
            <DialogButton kind="danger" opens={<DeleteDialog name={name} stored={stored} />}>
              Delete
            </DialogButton>
          </>
        ) : (
          !stored.lease && (
            <Slot slot="versionAction" name={name} value={stored.value} revision={stored.modRevision} isInHistory={false} />
          )
        ))}
    </>
  );
  return (
    <Card title={<Breadcrumbs path={name} />} actions={actions}>
      {tab === "history" ? (
        <History name={name} canWrite={canWrite && !stored?.lease} />
      ) : (
        <Loaded query={query}>
          {() =>
            stored ? (
              <Current name={name} stored={stored} />
            ) : (
              <Empty icon="key" title={revision === undefined ? "This key does not exist" : "This key did not exist then"}>
                If it was deleted, you can restore it from <a href={linkWith({ tab: "history" })}>its history</a>.
              </Empty>
            )
          }
        </Loaded>
      )}
    </Card>
  );
}

function Current({ name, stored }: { name: ByteString; stored: Json<StoredValue> }) {
  const bytes = useMemo(() => fromBase64(stored.value), [stored.value]);
  const formats = useMemo(() => listFormats(bytes), [bytes]);
  const { as } = route.use().params;
  const format = formats.find((each) => each === as) ?? formats[0]!;
  return (
    <>
      <Facts
        facts={{
          "Value size": formatBytes(bytes.length),
          Modified: formatTime(stored.time),
          Revision: stored.modRevision,
          "Created at revision": stored.createRevision,
          Version: stored.version,
          Lease: stored.lease && <code>{stored.lease}</code>,
        }}
      />
      <div class="toolbar row between">
        <Tabs label="Format" param="as" options={formats} current={format} />
        <Button onClick={() => download(nameIn(directoryOf(name), name), [bytes])}>Download</Button>
      </div>
      <Value value={stored.value} format={format} />
    </>
  );
}

function History({ name, canWrite }: { name: ByteString; canWrite: boolean }) {
  const { version } = route.use().params;
  return (
    <Loaded query={useCall("history", { key: name }, POLL_MS)}>
      {({ versions, more }) => {
        const selected = versions.findIndex(({ revision }) => String(revision) === version);
        const at = Math.max(0, selected);
        const shown = versions[at];
        const before = versions[at + 1];
        if (shown === undefined)
          return (
            <Empty icon="clock" title="No history">
              The key never existed, or its history has been compacted.
            </Empty>
          );
        return (
          <>
            <div class="history">
              <nav aria-label="Versions">
                {versions.map(({ revision, kind, writtenAt, author }) => (
                  <a href={linkWith({ version: String(revision) })} aria-current={revision === shown.revision}>
                    <span class="row between">
                      <strong>Revision {revision}</strong> <ChangeBadge kind={kind} />
                    </span>
                    <small>
                      {formatTime(writtenAt)}
                      {author && ` by ${author}`}
                    </small>
                  </a>
                ))}
              </nav>
              <div>
                <div class="toolbar row between">
                  <span class="muted">{before ? `Changes since revision ${before.revision}` : "The oldest version shown"}</span>
                  {canWrite && at > 0 && shown.value !== undefined && (
                    <Slot slot="versionAction" name={name} value={shown.value} revision={shown.revision} isInHistory />
                  )}
                </div>
                <Diff before={before?.value} after={shown.value} />
              </div>
            </div>
            {more && (
              <Footnote>
                These are the newest {versions.length} versions. Use time travel or <code>d-engine history</code> for older ones.
              </Footnote>
            )}
          </>
        );
      }}
    </Loaded>
  );
}
