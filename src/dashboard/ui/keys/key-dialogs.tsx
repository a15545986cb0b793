/** Creates and edits one key, and deletes one or many. Each write is guarded by the revision that the user saw. */
import { useState } from "preact/hooks";
import { encodeText } from "../../../host/text.ts";
import type { Base64, ByteString, StoredValue, PrefixSummary } from "../../protocol.ts";
import { Diff } from "../components/code.tsx";
import { Dialog, bindText, Field, Editor } from "../components/controls.tsx";
import { Loaded, Notice, Button, Table, Footnote } from "../components/layout.tsx";
import { fromBase64, parseHex, parseKey, showKey, toBase64, toHex, toPrintable } from "../formats/bytes.ts";
import { indentJson, isJsonDocument } from "../formats/values.ts";
import { call, hasCode, type Json, type Result } from "../state/api.ts";
import { useCall } from "../state/query.ts";
import { navigate } from "../state/route.ts";
import { linkToKey } from "./links.tsx";
import { plural } from "../formats/units.ts";

function toDraft(value: Base64) {
  const bytes = fromBase64(value);
  const text = toPrintable(bytes);
  // A text area would silently turn carriage returns into line feeds.
  const isHex = text === undefined || text.includes("\r");
  return { text: isHex ? toHex(bytes) : text, isHex, isJson: !isHex && isJsonDocument(text) };
}

/** Without `stored`, creates a key whose name starts with `name`. */
export function EditDialog({ name, stored }: { name: ByteString; stored?: Json<StoredValue> }) {
  const [original] = useState(() => toDraft(stored?.value ?? ""));
  const [keyText, setKeyText] = useState(showKey(name));
  const [text, setText] = useState(original.text);
  const [conflict, setConflict] = useState<Result<"get">>();
  const isJson = isJsonDocument(text);
  const valueLabel = original.isHex ? "Value, in hex" : "Value";
  const save = async () => {
    const key = parseKey(keyText);
    const value = toBase64(original.isHex ? parseHex(text) : encodeText(text));
    try {
      await call("put", { key, value, modRevision: (conflict ? conflict.stored : stored)?.modRevision ?? 0 });
    } catch (error) {
      if (stored && hasCode(error, "REJECTED")) setConflict(await call("get", { key }));
      throw error;
    }
    if (!stored) navigate(linkToKey(key));
    return `Saved ${keyText}`;
  };
  return (
    <Dialog
      title={stored ? `Edit ${keyText}` : "New key"}
      confirm={conflict ? "Overwrite" : "Save"}
      isDestructive={conflict !== undefined}
      action={save}
    >
      {!stored && <Field label="Key" class="mono" required spellcheck={false} {...bindText(keyText, setKeyText)} />}
      <Editor label={valueLabel} original={original.text} text={text} onEdit={setText} rows={conflict ? 6 : 12} />
      {isJson && (
        <div>
          <Button onClick={() => setText(indentJson(text))}>Format JSON</Button>
        </div>
      )}
      {original.isJson && !isJson && <Notice tone="warn">The value is no longer valid JSON.</Notice>}
      {stored?.lease && <p class="muted">The key keeps its lease.</p>}
      {conflict && (
        <>
          <p>Someone else {conflict.stored ? "made this change" : "deleted the key"} in the meantime:</p>
          <div class="card short">
            <Diff before={stored?.value} after={conflict.stored?.value} />
          </div>
        </>
      )}
    </Dialog>
  );
}

export function DeleteDialog({ name, stored: { modRevision, lease } }: { name: ByteString; stored: Json<StoredValue> }) {
  const remove = () => call("delete", { key: name, modRevision }).then(() => `Deleted ${showKey(name)}`);
  return (
    <Dialog title={`Delete ${showKey(name)}?`} confirm="Delete" isDestructive action={remove}>
      {lease ? (
        <Notice tone="warn">
          This key has a lease. If it belongs to a lock, deleting it admits the next holder while the current one may still be
          running. Use “Force release” under Locks instead.
        </Notice>
      ) : (
        <p>You can restore it from its history until that is compacted.</p>
      )}
    </Dialog>
  );
}

export function KeySample({ summary: { sample, count, revision } }: { summary: PrefixSummary }) {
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
