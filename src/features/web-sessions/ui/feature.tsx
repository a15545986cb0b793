/** The size of each store of web sessions. */
import { Card, Empty, Loaded, Meter, Num, Table } from "../../../dashboard/ui/components/layout.tsx";
import type { UiFeature } from "../../../dashboard/ui/components/slot.tsx";
import { formatBytes, formatCount } from "../../../dashboard/ui/formats/units.ts";
import { POLL_MS } from "../../../dashboard/ui/limits.ts";
import { useCall } from "../../../dashboard/ui/state/query.ts";

const COLUMNS = ["Name", "#Sessions", "#Empty", "#Size", "Space for new sessions"];

export const WEB_SESSION_UI: UiFeature = { limitsCard: StoresCard };

function StoresCard() {
  const empty = (
    <Empty icon="key" title="No sessions" example="session({ store: createExpressSessionStore(engine) })">
      A store appears here while it has any session.
    </Empty>
  );
  return (
    <Card title="Session stores">
      <Loaded query={useCall("sessionStores", {}, POLL_MS)}>
        {({ stores, cursor }) => (
          <Table label="Session stores" columns={COLUMNS} empty={empty} more={cursor && "The CLI lists more."}>
            {stores.map(({ name, namespace, sessions, emptySessions, bytes, maxBytes }) => (
              <tr key={`${namespace} ${name}`}>
                <th scope="row">
                  <code>{name}</code>
                  {namespace && <small>in {namespace}</small>}
                </th>
                <Num label="Sessions">{formatCount(sessions)}</Num>
                <Num label="Empty">{formatCount(emptySessions)}</Num>
                <Num label="Size">{formatBytes(bytes)}</Num>
                <td class="nowrap">
                  <Meter fraction={bytes / Math.max(1, maxBytes)} /> {formatBytes(Math.max(0, maxBytes - bytes))} left
                </td>
              </tr>
            ))}
          </Table>
        )}
      </Loaded>
    </Card>
  );
}
