/** The key browser: a tree beside a directory, a key or search results, now or at an earlier revision. */
import { useLayoutEffect, useState } from "preact/hooks";
import { Dialog, DialogButton, SearchBox, bindText, Field } from "../components/controls.tsx";
import { Icon } from "../components/icon.tsx";
import { Header, Notice, LinkButton, Button } from "../components/layout.tsx";
import { parseKey } from "../formats/bytes.ts";
import { formatTime } from "../formats/units.ts";
import { call } from "../state/api.ts";
import { refresh, useCall } from "../state/query.ts";
import { linkWith, navigate, route } from "../state/route.ts";
import { useSession } from "../state/session.ts";
import { DirectoryPanel } from "./directory-panel.tsx";
import { EditDialog } from "./key-dialogs.tsx";
import { KeyPanel } from "./key-panel.tsx";
import { KeyTree } from "./key-tree.tsx";
import { directoryOf, linkToKey, linkToPrefix, listAncestors } from "./links.tsx";
import { useListings } from "./listings.ts";
import { SearchPanel } from "./search-panel.tsx";
import { Slot } from "../components/slot.tsx";

export function KeysScreen() {
  const { params } = route.use();
  const key = params.key ? parseKey(params.key) : undefined;
  const prefix = key === undefined ? parseKey(params.prefix ?? "") : directoryOf(key);
  const revision = /^\d+$/.test(params.rev ?? "") ? Number(params.rev) : undefined;
  const [expanded, setExpanded] = useState(listAncestors(prefix));
  useLayoutEffect(() => setExpanded((all) => [...new Set([...all, ...listAncestors(prefix)])]), [prefix]);
  const listings = useListings([prefix, ...expanded.toReversed(), ""], revision);
  const canWrite = useSession().writable.length > 0 && revision === undefined;
  return (
    <>
      <Header title="Keys" about="Browse and search the store, now or as it was">
        <SearchBox param="q" label="Search keys and values" />
        <Button onClick={refresh}>Refresh</Button>
        <DialogButton opens={<TimeTravelDialog />}>
          <Icon name="clock" /> Time travel
        </DialogButton>
        {canWrite && <Slot slot="keysAction" />}
        {canWrite && (
          <DialogButton kind="primary" opens={<EditDialog name={prefix} />}>
            New key
          </DialogButton>
        )}
      </Header>
      {revision !== undefined && <PastNotice revision={revision} />}
      <div class="browser">
        <KeyTree
          listings={listings}
          expanded={expanded}
          selected={key === undefined ? linkToPrefix(prefix) : linkToKey(key)}
          onExpand={(directory, isExpanded) =>
            setExpanded((all) =>
              isExpanded ? [...new Set([...all, directory])] : all.filter((each) => !each.startsWith(directory)),
            )
          }
        />
        {params.q ? (
          <SearchPanel text={params.q} prefix={key === undefined ? prefix : ""} revision={revision} />
        ) : key === undefined ? (
          <DirectoryPanel prefix={prefix} revision={revision} query={listings.value.get(prefix) ?? {}} />
        ) : (
          <KeyPanel name={key} revision={revision} />
        )}
      </div>
    </>
  );
}

function PastNotice({ revision }: { revision: number }) {
  const time = useCall("timeOf", { revision }).data?.time;
  return (
    <Notice tone="info" action={<LinkButton href={linkWith({ rev: undefined })}>Back to now</LinkButton>}>
      You are viewing the keys as of <strong>revision {revision}</strong>
      {time && `, written at ${formatTime(time)}`}.
    </Notice>
  );
}

function TimeTravelDialog() {
  const [text, setText] = useState("1 minute ago");
  const travel = async (signal: AbortSignal) => {
    const input = text.trim();
    // The server would interpret a time without an offset in its own time zone.
    const local = new Date(
      /^\d\d?:/.test(input) ? `${new Date().toDateString()} ${input}` : input.replace(/^[\d-]{10}$/, "$&T00:00"),
    );
    const time = /^\d+[:-]/.test(input) && !Number.isNaN(local.getTime()) ? local.toISOString() : input;
    navigate(linkWith({ rev: /^\d+$/.test(input) ? input : String((await call("revisionAt", { time }, signal)).revision) }));
    return undefined;
  };
  return (
    <Dialog title="Browse the keys as they were" confirm="Browse" action={travel}>
      <Field label="Time or revision" required {...bindText(text, setText)} />
      <p class="muted">
        For example <code>10 minutes ago</code>, <code>14:02</code>, <code>2026-03-01 14:02</code> or <code>1500</code>. Nothing
        changes unless you then revert.
      </p>
    </Dialog>
  );
}
