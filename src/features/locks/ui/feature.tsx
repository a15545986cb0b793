/** Locks, elections and semaphores, with their holders and waiters. */
import { describeStoredError } from "../../../client/stored-error.ts";
import { Dialog, DialogButton, SearchBox } from "../../../dashboard/ui/components/controls.tsx";
import { Badge, Empty, Header, RelativeTime, Num, TableCard } from "../../../dashboard/ui/components/layout.tsx";
import { textToKey } from "../../../dashboard/ui/formats/bytes.ts";
import { plural } from "../../../dashboard/ui/formats/units.ts";
import { POLL_MS } from "../../../dashboard/ui/limits.ts";
import { call, type Json } from "../../../dashboard/ui/state/api.ts";
import { useCall } from "../../../dashboard/ui/state/query.ts";
import { route } from "../../../dashboard/ui/state/route.ts";
import { coversKey, useSession } from "../../../dashboard/ui/state/session.ts";
import type { LockHolder, LockInfo } from "../api.ts";
import type { UiFeature } from "../../../dashboard/ui/components/slot.tsx";

const COLUMNS = ["Name", "Kind", "Holder", "#Held for", "#Fencing token", "Waiting", ""];
const EXAMPLE = 'await engine.withLock("locks/invoices", sendInvoices)';
const MORE = "There are more locks. Filter by prefix to see them.";

const ownerOf = ({ owner, lease }: { owner: string; lease: string }) => owner || `lease ${lease}`;

export const LOCK_UI: UiFeature = { screen: { id: "locks", title: "Locks", icon: "lock", shortcut: "l", Screen: LocksScreen } };

function LocksScreen() {
  const { prefix = "" } = route.use().params;
  const empty = (
    <Empty icon="lock" title={prefix ? "No locks with this prefix" : "No locks are held"} example={EXAMPLE}>
      A lock appears here for as long as it is held.
    </Empty>
  );
  return (
    <>
      <Header title="Locks" about="Who holds each lock, election and semaphore, since when, and who is waiting">
        <SearchBox param="prefix" label="Filter by prefix" />
      </Header>
      <TableCard query={useCall("locks", { prefix }, POLL_MS)} label="Locks" columns={COLUMNS} empty={empty} more={MORE}>
        {({ locks }) => locks.map((lock) => <LockRows key={lock.name} lock={lock} />)}
      </TableCard>
    </>
  );
}

function LockRows({ lock }: { lock: Json<LockInfo> }) {
  const { writable } = useSession();
  const holders = lock.holders.length === 0 ? [undefined] : lock.holders;
  return holders.map((holder, at) => (
    <tr key={at}>
      {at === 0 && (
        <>
          <th scope="row" rowSpan={holders.length}>
            <code>{lock.displayName}</code>
            {lock.lastFailure && (
              <small class="error">
                {plural(lock.failures, "failure")}: {describeStoredError(lock.lastFailure.error)}
              </small>
            )}
          </th>
          <td rowSpan={holders.length} class="nowrap">
            <Badge>{holder?.mode === "shared" && lock.kind === "lock" ? "shared lock" : lock.kind}</Badge>
            {lock.permits !== undefined && (
              <small>
                {lock.holding} of {plural(lock.permits, "permit")}
              </small>
            )}
          </td>
        </>
      )}
      <td class="owner" data-label="Holder">
        {holder ? ownerOf(holder) : <span class="muted">Restarting</span>}
      </td>
      <Num label="Held for">
        <RelativeTime time={holder?.acquiredAt} isElapsed />
      </Num>
      <Num label="Token">{holder?.token}</Num>
      {at === 0 && (
        <td rowSpan={holders.length} class="nowrap">
          {lock.waiting === 0 ? (
            <span class="muted">No waiters</span>
          ) : (
            <details>
              <summary>{plural(lock.waiting, "waiter")}</summary>
              {lock.waiters.map((waiter) => (
                <small>
                  {ownerOf(waiter)}, for <RelativeTime time={waiter.queuedAt} isElapsed />
                </small>
              ))}
            </details>
          )}
        </td>
      )}
      <td class="actions">
        {holder?.isReleasing ? (
          <Badge tone="warn">releasing</Badge>
        ) : (
          holder &&
          coversKey(writable, textToKey(holder.key)) && (
            <DialogButton opens={<ReleaseDialog lock={lock} holder={holder} />}>Force release</DialogButton>
          )
        )}
      </td>
    </tr>
  ));
}

function ReleaseDialog({ lock: { name, displayName }, holder }: { lock: Json<LockInfo>; holder: Json<LockHolder> }) {
  const release = () => call("forceRelease", { name, token: holder.token }).then(() => `Releasing ${displayName}`);
  return (
    <Dialog title={`Release ${displayName} by force?`} confirm="Force release" isDestructive action={release}>
      <p>
        The holder <strong>{ownerOf(holder)}</strong> (fencing token {holder.token}) can then no longer renew its lease, and its
        signal aborts. It also loses anything else that is attached to that lease.
      </p>
      <p class="muted">The next waiter enters only after the holder has released the lock, or its TTL has expired.</p>
    </Dialog>
  );
}
