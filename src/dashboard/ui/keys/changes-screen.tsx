/** The live feed of changes. */
import { useState } from "preact/hooks";
import type { VNode } from "preact";
import { SearchBox } from "../components/controls.tsx";
import { Card, Empty, Header, Loaded, Table, Button, Footnote, Num } from "../components/layout.tsx";
import { parseKey, showExcerpt } from "../formats/bytes.ts";
import { formatTime, plural } from "../formats/units.ts";
import { LOG_ROWS_MAX, POLL_MS } from "../limits.ts";
import { call } from "../state/api.ts";
import { useQuery } from "../state/query.ts";
import { linkWith, navigate, route } from "../state/route.ts";
import { ChangeBadge } from "./key-panel.tsx";
import { KeyLink } from "./links.tsx";

const COLUMNS = ["Time", "#Revision", "Change", "Key", "Value", "Author"];

interface Feed {
  readonly revision: number;
  readonly hidden: number;
  /** Rendered once, so that a poll costs only as much as its new rows. */
  readonly rows: readonly VNode[];
}

export function ChangesScreen() {
  const { params } = route.use();
  const prefix = parseKey(params.prefix ?? "");
  const internal = params.internal !== undefined;
  const [isPaused, setPaused] = useState(false);
  const load = async (signal: AbortSignal, feed: Feed | undefined): Promise<Feed> => {
    if (isPaused && feed) return feed;
    const { changes, revision, hidden, isPartial } = await call("changes", { prefix, internal, after: feed?.revision }, signal);
    if (revision === feed?.revision) return feed;
    const rows = changes.map((change) => (
      <tr key={`${change.revision} ${change.key}`}>
        <td class="nowrap muted">{formatTime(change.writtenAt)}</td>
        <Num>{change.revision}</Num>
        <td>
          <ChangeBadge kind={change.kind} />
        </td>
        <td class="clipped">
          <KeyLink name={change.key} params={{ tab: "history", version: String(change.revision) }} />
        </td>
        <td class="clipped muted">
          <code>{showExcerpt(change.value ?? "")}</code>
        </td>
        <td class="nowrap">{change.author}</td>
      </tr>
    ));
    if (isPartial)
      rows.unshift(
        <tr key={revision}>
          <td colSpan={COLUMNS.length} class="gap warn">
            Some changes up to revision {revision} are not shown. Choose a narrower prefix to see all of them.
          </td>
        </tr>,
      );
    return { revision, hidden: hidden + (feed?.hidden ?? 0), rows: [...rows, ...(feed?.rows ?? [])].slice(0, LOG_ROWS_MAX) };
  };
  const toggleInternal = () => navigate(linkWith({ internal: internal ? undefined : "1" }));
  const empty = (
    <Empty icon="pulse" title="Waiting for changes">
      The next write{prefix && " under this prefix"} will appear here.
    </Empty>
  );
  return (
    <>
      <Header title="Live changes" about={isPaused ? "Paused" : "Writes and deletions as they happen, newest first"}>
        <label class="row">
          <input type="checkbox" checked={internal} onChange={toggleInternal} />
          Show internal keys
        </label>
        <SearchBox param="prefix" label="Filter by prefix" />
        <Button onClick={() => setPaused(!isPaused)}>{isPaused ? "Resume" : "Pause"}</Button>
      </Header>
      <Card>
        <Loaded query={useQuery([prefix, internal], load, isPaused ? undefined : POLL_MS)}>
          {({ rows, hidden }) => (
            <>
              <Table label="Changes" columns={COLUMNS} empty={empty}>
                {rows}
              </Table>
              {hidden > 0 && (
                <Footnote>
                  Hidden: {plural(hidden, "change")} to the internal keys of locks, schedules and other features.
                </Footnote>
              )}
            </>
          )}
        </Loaded>
      </Card>
    </>
  );
}
