/** Rate limiters and their heaviest keys. Other features may add to the screen. */
import { Dialog, DialogButton } from "../../../dashboard/ui/components/controls.tsx";
import { Card, Empty, Header, Loaded, Num, Table } from "../../../dashboard/ui/components/layout.tsx";
import { Slot, type UiFeature } from "../../../dashboard/ui/components/slot.tsx";
import { formatCount, formatDuration } from "../../../dashboard/ui/formats/units.ts";
import { POLL_MS } from "../../../dashboard/ui/limits.ts";
import { useCall } from "../../../dashboard/ui/state/query.ts";

const EXAMPLE = 'engine.rateLimiter("logins", { max: 5, windowMs: 60_000 })';
const HIDDEN =
  "Only IP addresses are shown, because any other key may be a session ID or a token. `d-engine rate-limit top` shows all.";

export const RATE_LIMIT_UI: UiFeature = {
  screen: { id: "limits", title: "Limits and sessions", icon: "gauge", shortcut: "i", Screen: LimitsScreen },
};

function LimitsScreen() {
  const empty = (
    <Empty icon="gauge" title="No rate limiters" example={EXAMPLE}>
      A limiter appears here while it is counting any key.
    </Empty>
  );
  return (
    <>
      <Header title="Limits and sessions" about="What each rate limiter is counting, and how full each session store is" />
      <Card title="Rate limiters">
        <Loaded query={useCall("rateLimiters", {}, POLL_MS)}>
          {({ limiters, cursor }) => (
            <Table label="Rate limiters" columns={["Name", "#Keys", ""]} empty={empty} more={cursor && "The CLI lists more."}>
              {limiters.map(({ name, namespace, keys }) => (
                <tr key={`${namespace} ${name}`}>
                  <th scope="row">
                    <code>{name}</code>
                    {namespace && <small>in {namespace}</small>}
                  </th>
                  <Num label="Keys">{formatCount(keys)}</Num>
                  <td class="actions">
                    <DialogButton opens={<KeysDialog name={name} namespace={namespace} />}>Heaviest keys</DialogButton>
                  </td>
                </tr>
              ))}
            </Table>
          )}
        </Loaded>
      </Card>
      <Slot slot="limitsCard" />
    </>
  );
}

function KeysDialog(limiter: { name: string; namespace: string }) {
  return (
    <Dialog title={`Heaviest keys of ${limiter.name}`}>
      <Loaded query={useCall("heaviestKeys", limiter)}>
        {({ keys }) => (
          <Table label="Keys" columns={["Key", "#Used", "#Resets in"]} more={HIDDEN}>
            {keys.map(({ address, used, resetAfterMs }) => (
              <tr>
                <th scope="row">{address ? <code>{address}</code> : <span class="muted">Hidden</span>}</th>
                <Num label="Used">{formatCount(used)}</Num>
                <Num label="Resets in">{formatDuration(resetAfterMs)}</Num>
              </tr>
            ))}
          </Table>
        )}
      </Loaded>
    </Dialog>
  );
}
