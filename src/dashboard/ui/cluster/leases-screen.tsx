/** Leases and their keys. */
import { Card, Empty, Footnote, Header, Loaded, Meter, Table } from "../components/layout.tsx";
import { formatCount, formatDuration } from "../formats/units.ts";
import { KeyLink } from "../keys/links.tsx";
import { POLL_MS } from "../limits.ts";
import { useCall } from "../state/query.ts";

export function LeasesScreen() {
  return (
    <>
      <Header title="Leases" about="When a lease expires, its keys are deleted" />
      <Card>
        <Loaded query={useCall("leases", {}, POLL_MS)}>
          {({ leases, cursor }) =>
            leases.length === 0 ? (
              <Empty icon="hourglass" title="No leases" example={'await engine.put("sessions/42", "ann", { ttlMs: 60_000 })'}>
                Locks, workers and keys with a TTL each have a lease.
              </Empty>
            ) : (
              <>
                <Table label="Leases" columns={["ID", "Keys", "#TTL", "#Expires in", "Remaining"]}>
                  {leases
                    .toSorted(
                      (a, b) =>
                        Number(a.keyCount === 0) - Number(b.keyCount === 0) ||
                        `${a.keys[0]}${a.id}`.localeCompare(`${b.keys[0]}${b.id}`),
                    )
                    .map(({ id, keys, keyCount, ttlMs, remainingMs }) => (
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
                        <td class="number">{formatDuration(ttlMs)}</td>
                        <td class="number">{formatDuration(remainingMs)}</td>
                        <td>
                          <Meter fraction={remainingMs / ttlMs} />
                        </td>
                      </tr>
                    ))}
                </Table>
                {cursor && (
                  <Footnote>
                    There are more leases. <code>d-engine lease list</code> shows all of them.
                  </Footnote>
                )}
              </>
            )
          }
        </Loaded>
      </Card>
    </>
  );
}
