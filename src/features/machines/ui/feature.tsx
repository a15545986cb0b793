/** The version, size and position of each state machine. */
import { MACHINES_DIRECTORY, RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import { DialogButton } from "../../../dashboard/ui/components/controls.tsx";
import { Card, Empty, Header, Loaded, Num, Table } from "../../../dashboard/ui/components/layout.tsx";
import type { UiFeature } from "../../../dashboard/ui/components/slot.tsx";
import { textToKey } from "../../../dashboard/ui/formats/bytes.ts";
import { formatBytes, formatCount } from "../../../dashboard/ui/formats/units.ts";
import { POLL_MS } from "../../../dashboard/ui/limits.ts";
import { useCall } from "../../../dashboard/ui/state/query.ts";
import { coversPrefix, useSession } from "../../../dashboard/ui/state/session.ts";
import { DeleteDialog, ExecuteDialog, StateDialog, UpgradeDialog } from "./machine-dialogs.tsx";

const COLUMNS = ["Name", "#Version", "#Revision", "#Size", "#Last snapshot", "#Entries to replay", "Processes", ""];

export const MACHINE_UI: UiFeature = {
  screen: { id: "machines", title: "State machines", icon: "machine", shortcut: "m", Screen: MachinesScreen },
};

function MachinesScreen() {
  const { writable } = useSession();
  const empty = (
    <Empty icon="machine" title="No state machines" example="await engine.machine(ledger)">
      A machine appears here once a process has opened it.
    </Empty>
  );
  return (
    <>
      <Header title="State machines" about="The version in effect, and the newest that each process supports" />
      <Card>
        <Loaded query={useCall("machines", {}, POLL_MS)}>
          {({ machines, cursor }) => (
            <Table label="State machines" columns={COLUMNS} empty={empty} more={cursor && "The CLI lists more."}>
              {machines.map(({ name, namespace, ...machine }) => (
                <tr key={`${namespace} ${name}`}>
                  <th scope="row">
                    <code>{name}</code>
                    {namespace && <small>in {namespace}</small>}
                  </th>
                  <Num label="Version">{machine.version}</Num>
                  <Num label="Revision">{formatCount(machine.revision)}</Num>
                  <Num label="Size">{formatBytes(machine.storedBytes)}</Num>
                  <Num label="Last snapshot">{formatBytes(machine.stateBytes)}</Num>
                  <Num label="Entries to replay">{formatCount(machine.tailEntries)}</Num>
                  <td>
                    {machine.processes
                      .map(({ version, isServing }) => `v${version}${isServing ? "" : " (not serving)"}`)
                      .join(", ") || "None"}
                  </td>
                  <td class="actions">
                    <DialogButton opens={<StateDialog name={name} namespace={namespace} />}>State</DialogButton>{" "}
                    {coversPrefix(writable, textToKey(`${namespace}${RESERVED_SEGMENT}${MACHINES_DIRECTORY}${name}/`)) && (
                      <>
                        <DialogButton opens={<ExecuteDialog name={name} namespace={namespace} />}>Execute</DialogButton>{" "}
                        {machine.awaitsUpgrade && (
                          <DialogButton opens={<UpgradeDialog name={name} namespace={namespace} />}>Upgrade</DialogButton>
                        )}{" "}
                        <DialogButton opens={<DeleteDialog name={name} namespace={namespace} />}>Delete</DialogButton>
                      </>
                    )}
                  </td>
                </tr>
              ))}
            </Table>
          )}
        </Loaded>
      </Card>
    </>
  );
}
