/** Creates, edits, deletes and reverts one key. Each write is guarded by the revision that the user saw. */
import { useState } from "preact/hooks";
import { encodeText } from "../../../host/text.ts";
import type { Base64, ByteString, StoredValue } from "../../protocol.ts";
import { Diff } from "../components/code.tsx";
import { Dialog } from "../components/controls.tsx";
import { Loaded, Notice, Button } from "../components/layout.tsx";
import { fromBase64, parseHex, parseKey, showKey, toBase64, toHex, toPrintable } from "../formats/bytes.ts";
import { indentJson, isJsonDocument } from "../formats/values.ts";
import { call, hasCode, type Json, type Result } from "../state/api.ts";
import { useCall } from "../state/query.ts";
import { navigate } from "../state/route.ts";
import { linkToKey } from "./links.tsx";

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
      {!stored && (
        <label>
          Key
          <input
            class="mono"
            required
            spellcheck={false}
            value={keyText}
            onInput={({ currentTarget }) => setKeyText(currentTarget.value)}
          />
        </label>
      )}
      <label>
        {original.isHex ? "Value, in hex" : "Value"}
        <textarea
          data-unsaved={text !== original.text}
          class="mono"
          rows={conflict ? 6 : 12}
          spellcheck={false}
          value={text}
          onInput={({ currentTarget }) => setText(currentTarget.value)}
        />
      </label>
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

export function RestoreDialog({ name, value, revision }: { name: ByteString; value: Base64; revision: number }) {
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
