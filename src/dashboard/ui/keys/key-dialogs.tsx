/** Creates and edits one key, and deletes one or many. Each write is guarded by the revision that the user saw. */
import { useRef, useState } from "preact/hooks";
import { encodeText } from "../../../host/text.ts";
import type { Base64, ByteString, StoredValue, PrefixSummary } from "../../protocol.ts";
import { Diff } from "../components/code.tsx";
import { Dialog, bindText, Field, Editor, useDraft } from "../components/controls.tsx";
import { Loaded, Notice, Button, Table, Footnote } from "../components/layout.tsx";
import { fromBase64, parseHex, parseKey, showKey, textToKey, toBase64, toHex, toPrintable } from "../formats/bytes.ts";
import { indentJson, isJsonDocument } from "../formats/values.ts";
import { call, CallError, hasCode, type Json, type Result } from "../state/api.ts";
import { useCall } from "../state/query.ts";
import { navigate } from "../state/route.ts";
import { linkToKey } from "./links.tsx";
import { plural } from "../formats/units.ts";

function toDraft(value: Base64) {
  const bytes = fromBase64(value);
  const text = toPrintable(bytes);
  // A text area turns every line break into a line feed, which can be undone only if they are all alike.
  const hasCrlf = text?.includes("\r") === true;
  const isHex = text === undefined || (hasCrlf && /\r(?!\n)|(?<!\r)\n/.test(text));
  return { text: isHex ? toHex(bytes) : text.replaceAll("\r", ""), isHex, hasCrlf, isJson: !isHex && isJsonDocument(text) };
}

function fromDraft(text: string, { isHex, hasCrlf }: ReturnType<typeof toDraft>): Base64 {
  return toBase64(isHex ? parseHex(text) : encodeText(hasCrlf ? text.replaceAll("\n", "\r\n") : text));
}

/** Takes what the user has typed literally. The directory that the field began with may have escapes. */
function toTypedKey(text: string, directory: ByteString): ByteString {
  const shown = showKey(directory);
  return text.startsWith(shown) ? directory + textToKey(text.slice(shown.length)) : textToKey(text);
}

/** Without `stored`, creates a key whose name starts with `name`. */
export function EditDialog({ name, stored }: { name: ByteString; stored?: Json<StoredValue> }) {
  const [original] = useState(() => toDraft(stored?.value ?? ""));
  const [keyText, setKeyText] = useDraft("key", showKey(name));
  const [text, setText] = useDraft("value", original.text);
  const [hasEscapes, setHasEscapes] = useState(false);
  const [conflict, setConflict] = useState<Result<"get">>();
  /** The writes that may have been applied although they failed. */
  const unconfirmed = useRef<string[]>([]).current;
  const isJson = isJsonDocument(text);
  const valueLabel = original.isHex ? "Value, in hex" : "Value";
  const put = async (key: ByteString, value: Base64, modRevision: number): Promise<void> => {
    try {
      await call("put", { key, value, modRevision });
    } catch (error) {
      if (error instanceof CallError && error.mayHaveApplied) unconfirmed.push(`${value} ${key}`);
      if (!hasCode(error, "REJECTED")) throw error;
      const current = await call("get", { key });
      const now = current.stored;
      if (now && unconfirmed.splice(0).includes(`${now.value} ${key}`))
        return now.value === value ? undefined : put(key, value, now.modRevision);
      if (stored) setConflict(current);
      throw error;
    }
  };
  const save = async () => {
    const key = hasEscapes ? parseKey(keyText) : toTypedKey(keyText, name);
    await put(key, fromDraft(text, original), (conflict ? conflict.stored : stored)?.modRevision ?? 0);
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
      {toTypedKey(keyText, name) !== parseKey(keyText) && (
        <label class="row">
          <input type="checkbox" checked={hasEscapes} onChange={() => setHasEscapes(!hasEscapes)} /> Read <code>\xNN</code> as one
          byte
        </label>
      )}
      <Editor label={valueLabel} text={text} onEdit={setText} rows={conflict ? 6 : 12} />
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

export function DeleteDialog({ name, stored: seen }: { name: ByteString; stored: Json<StoredValue> }) {
  const [stored, setStored] = useState(seen);
  const { modRevision, lease } = stored;
  const remove = async () => {
    try {
      await call("delete", { key: name, modRevision });
    } catch (error) {
      if (!hasCode(error, "REJECTED")) throw error;
      const current = await call("get", { key: name });
      if (current.stored === undefined) return `${showKey(name)} has already been deleted`;
      setStored(current.stored);
      throw error;
    }
    return `Deleted ${showKey(name)}`;
  };
  return (
    <Dialog
      title={`Delete ${showKey(name)}?`}
      confirm={stored === seen ? "Delete" : "Delete anyway"}
      isDestructive
      action={remove}
    >
      {stored !== seen && (
        <div class="card short">
          <Diff before={seen.value} after={stored.value} />
        </div>
      )}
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
