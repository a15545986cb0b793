/** Leases and their keys. */
import { Empty, Header, Meter, Num, TableCard } from "../components/layout.tsx";
import { formatCount, formatDuration } from "../formats/units.ts";
import { KeyLink } from "../keys/links.tsx";
import { POLL_MS } from "../limits.ts";
import { useCall } from "../state/query.ts";
import type { Result } from "../state/api.ts";

type Lease = Result<"leases">["leases"][number];

const COLUMNS = ["ID", "Keys", "#TTL", "#Expires in", "Remaining"];

const byFirstKey = (a: Lease, b: Lease) =>
  Number(a.keyCount === 0) - Number(b.keyCount === 0) || `${a.keys[0]}${a.id}`.localeCompare(`${b.keys[0]}${b.id}`);

export function LeasesScreen() {
  const empty = (
    <Empty icon="hourglass" title="No leases" example={'await engine.put("sessions/42", "ann", { ttlMs: 60_000 })'}>
      Locks, workers and keys with a TTL each have a lease.
    </Empty>
  );
  const more = ["There are more leases. ", <code>d-engine lease list</code>, " shows all of them."];
  return (
    <>
      <Header title="Leases" about="When a lease expires, its keys are deleted" />
      <TableCard query={useCall("leases", {}, POLL_MS)} label="Leases" columns={COLUMNS} empty={empty} more={more}>
        {({ leases }) => leases.toSorted(byFirstKey).map(toRow)}
      </TableCard>
    </>
  );
}

const toRow = ({ id, keys, keyCount, ttlMs, remainingMs }: Lease) => (
  <tr key={id}>
    <td class="nowrap">
      <code>{id}</code>
    </td>
    <td class="wide">
      {keys.map((key) => (
        <div class="line">
          <KeyLink name={key} />
        </div>
      ))}
      {keyCount === 0 && <span class="muted">None</span>}
      {keyCount > keys.length && <small>and {formatCount(keyCount - keys.length)} more</small>}
    </td>
    <Num>{formatDuration(ttlMs)}</Num>
    <Num>{formatDuration(remainingMs)}</Num>
    <td>
      <Meter fraction={remainingMs / ttlMs} />
    </td>
  </tr>
);
