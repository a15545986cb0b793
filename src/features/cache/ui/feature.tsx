/** The size, the hit rate and the keys of each cache. */
import { ActionButton, Dialog, DialogButton, Pager, SearchBox } from "../../../dashboard/ui/components/controls.tsx";
import { Card, Empty, Header, Loaded, Meter, Num, Table } from "../../../dashboard/ui/components/layout.tsx";
import type { UiFeature } from "../../../dashboard/ui/components/slot.tsx";
import { showKey, textToKey } from "../../../dashboard/ui/formats/bytes.ts";
import { formatBytes, formatCount, formatDuration, plural } from "../../../dashboard/ui/formats/units.ts";
import { POLL_MS } from "../../../dashboard/ui/limits.ts";
import { call } from "../../../dashboard/ui/state/api.ts";
import { useCall } from "../../../dashboard/ui/state/query.ts";
import { coversPrefix, useSession } from "../../../dashboard/ui/state/session.ts";
import { CACHES_PREFIX } from "../limits.ts";
import { linkTo, route } from "../../../dashboard/ui/state/route.ts";

const COLUMNS = ["Name", "#Hit rate", "#Hits", "#Misses", "#Entries", "#Size", ""];
const EXAMPLE = 'await engine.cache("users").getOrLoad(id, () => findUser(id))';

export const CACHE_UI: UiFeature = {
  screen: { id: "caches", title: "Caches", icon: "bolt", shortcut: "a", Screen: CachesScreen },
};

type CacheName = { name: string; namespace: string };

const prefixOf = ({ name, namespace }: CacheName) => textToKey(`${namespace}${CACHES_PREFIX}${name}/`);

function CachesScreen() {
  const { name, namespace = "" } = route.use().params;
  return name === undefined ? <CacheList /> : <Entries name={name} namespace={namespace} />;
}

function Entries(cache: CacheName) {
  const { q: prefix = "", cursor } = route.use().params;
  const canWrite = coversPrefix(useSession().writable, prefixOf(cache));
  const empty = (
    <Empty icon="bolt" title="No entries">
      {prefix && "Keys are matched by their beginning. Keyv puts its namespace first, as in keyv/keyv:user:1."}
    </Empty>
  );
  return (
    <>
      <Header title={cache.name} about={<a href={linkTo("caches")}>Caches</a>} />
      <Card>
        <div class="toolbar row">
          <SearchBox param="q" label="Find keys that start with" />
        </div>
        <Loaded query={useCall("cacheEntries", { ...cache, prefix, cursor })}>
          {({ entries, cursor: next }) => (
            <>
              <Table label="Entries" columns={["Key", "#Expires in", ""]} empty={empty}>
                {entries.map(({ key, remainingMs }) => (
                  <tr key={key}>
                    <td class="wide">
                      <code class="excerpt">{showKey(textToKey(key))}</code>
                    </td>
                    <Num label="Expires in">{remainingMs ? formatDuration(remainingMs) : "never"}</Num>
                    <td class="actions">
                      {canWrite && (
                        <ActionButton action={() => call("deleteCacheEntry", { ...cache, key })} done="Deleted the entry">
                          Delete
                        </ActionButton>
                      )}
                    </td>
                  </tr>
                ))}
              </Table>
              <Pager next={next} />
            </>
          )}
        </Loaded>
      </Card>
    </>
  );
}

function CacheList() {
  const { writable } = useSession();
  const empty = (
    <Empty icon="bolt" title="No caches" example={EXAMPLE}>
      A cache appears here while it has entries, and for an hour after its last read.
    </Empty>
  );
  return (
    <>
      <Header title="Caches" about="How often each cache has had what all replicas asked for" />
      <Loaded query={useCall("caches", {}, POLL_MS)}>
        {({ caches, cursor }) => (
          <>
            <Card title="Hit rates">
              <Table label="Caches" columns={COLUMNS} empty={empty} more={cursor && "The CLI lists more."}>
                {caches.map(({ name, namespace, entries, bytes, hits, misses }) => (
                  <tr key={`${namespace} ${name}`}>
                    <th scope="row">
                      <a href={linkTo("caches", { name, namespace })}>
                        <code>{name}</code>
                      </a>
                      {namespace && <small>in {namespace}</small>}
                    </th>
                    <Num label="Hit rate">{hits + misses > 0 && `${((100 * hits) / (hits + misses)).toFixed(1)}%`}</Num>
                    <Num label="Hits">{formatCount(hits)}</Num>
                    <Num label="Misses">{formatCount(misses)}</Num>
                    <Num label="Entries">{formatCount(entries)}</Num>
                    <Num label="Size">{formatBytes(bytes)}</Num>
                    <td class="actions">
                      {coversPrefix(writable, prefixOf({ name, namespace })) && (
                        <DialogButton opens={<ClearDialog name={name} namespace={namespace} />}>Clear</DialogButton>
                      )}
                    </td>
                  </tr>
                ))}
              </Table>
            </Card>
            {caches[0] && <SpaceCard {...caches[0]} />}
          </>
        )}
      </Loaded>
    </>
  );
}

function SpaceCard({ usedBytes, maxBytes, evictions }: Record<"usedBytes" | "maxBytes" | "evictions", number>) {
  return (
    <Card title="Space">
      <Table label="Space of all caches" columns={["Used", "#Capacity", "#Evicted since this member started"]}>
        {[
          <tr>
            <td class="nowrap">
              <Meter fraction={usedBytes / Math.max(1, maxBytes)} /> {formatBytes(usedBytes)}
            </td>
            <Num label="Capacity">{formatBytes(maxBytes)}</Num>
            <Num label="Evicted">{formatCount(evictions)}</Num>
          </tr>,
        ]}
      </Table>
    </Card>
  );
}

function ClearDialog(cache: CacheName) {
  const clear = () => call("clearCache", cache).then(({ deleted }) => `Deleted ${plural(deleted, "key")}`);
  return (
    <Dialog title={`Clear ${cache.name}?`} confirm="Clear" isDestructive action={clear}>
      <p>All replicas then load its entries again, which can overload their source.</p>
    </Dialog>
  );
}
