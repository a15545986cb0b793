/** What uses the space in a directory, and the operations on all of its keys. */
import type { ByteString } from "../../protocol.ts";
import { DialogButton } from "../components/controls.tsx";
import { Card, Empty, Facts, Footnote, Loaded, Meter, Table, LinkButton, Num } from "../components/layout.tsx";
import { showKey } from "../formats/bytes.ts";
import { formatBytes, formatCount } from "../formats/units.ts";
import type { Query } from "../state/query.ts";
import { linkTo } from "../state/route.ts";
import { coversPrefix, useSession } from "../state/session.ts";
import { Breadcrumbs, linkToChild, nameIn } from "./links.tsx";
import type { Listing } from "./listings.ts";
import { Slot } from "../components/slot.tsx";
import { DeletePrefixDialog } from "./key-dialogs.tsx";

/** Entries in the breakdown of a directory by size. */
const LARGEST_ENTRIES_SHOWN = 15;

type Props = { prefix: ByteString; revision: number | undefined; query: Query<Listing> };

export function DirectoryPanel({ prefix, revision, query }: Props) {
  const { readable, writable } = useSession();
  const canRead = coversPrefix(readable, prefix);
  const canWrite = canRead && coversPrefix(writable, prefix) && query.error === undefined;
  const hasKeys = (query.data?.children.length ?? 0) > 0;
  const actions = (
    <>
      {revision === undefined && <LinkButton href={linkTo("changes", { prefix: showKey(prefix) })}>Watch</LinkButton>}
      {canRead && <Slot slot="directoryAction" {...{ prefix, revision, hasKeys, canWrite }} />}
      {canWrite && hasKeys && revision === undefined && prefix !== "" && (
        <DialogButton kind="danger" opens={<DeletePrefixDialog prefix={prefix} />}>
          Delete all
        </DialogButton>
      )}
    </>
  );
  return (
    <Card title={<Breadcrumbs path={prefix} />} actions={actions}>
      <Loaded query={query}>
        {(listing) =>
          hasKeys ? (
            <Usage prefix={prefix} listing={listing} />
          ) : prefix === "" && canRead && revision === undefined ? (
            <Empty icon="key" title="The store is empty" example="d-engine dev --demo">
              To explore a cluster with sample data, run:
            </Empty>
          ) : (
            <Empty icon="folder" title="No keys here">
              Deleted keys can be found with time travel.
            </Empty>
          )
        }
      </Loaded>
      {!canRead && <Footnote>Only the keys that you may read are listed and counted.</Footnote>}
    </Card>
  );
}

function Usage({ prefix, listing: { children, cursor } }: { prefix: ByteString; listing: Listing }) {
  const isCounted = children.every(({ bytes }) => bytes !== undefined);
  const total = (field: "keys" | "bytes") => children.reduce((sum, child) => sum + (child[field] ?? 0), 0);
  const showTotal = (text: string) => (isCounted ? `${cursor ? "over " : ""}${text}` : "Counting…");
  const largest = children.toSorted((a, b) => (b.bytes ?? 0) - (a.bytes ?? 0)).slice(0, LARGEST_ENTRIES_SHOWN);
  return (
    <>
      <Facts
        facts={{ Keys: showTotal(formatCount(total("keys"))), "Size without history": showTotal(formatBytes(total("bytes"))) }}
      />
      <Table label="Largest entries" columns={["Largest entries", "#Keys", "#Size", "Share"]}>
        {largest.map((child) => (
          <tr>
            <td class="wide">
              <a href={linkToChild(child)}>
                <code>{nameIn(prefix, child.key)}</code>
              </a>
            </td>
            <Num>{child.keys === undefined ? "…" : formatCount(child.keys)}</Num>
            <Num>{child.bytes === undefined ? "…" : formatBytes(child.bytes)}</Num>
            <td>
              <Meter fraction={isCounted ? child.bytes! / total("bytes") : 0} />
            </td>
          </tr>
        ))}
      </Table>
      {cursor && (
        <Footnote>
          These figures cover the first {formatCount(children.length)} entries. Choose “Show more” in the tree to add the next.
        </Footnote>
      )}
    </>
  );
}
