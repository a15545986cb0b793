/** The dashboard's calls about state machines. */
import type { Client } from "../../../client/client.ts";
import type { DashboardFeature } from "../../../dashboard/calls/handler.ts";
import { DASHBOARD_PAGE_ROWS } from "../../../dashboard/limits.ts";

export type MachineReads = { machines: [{}, Awaited<ReturnType<Client["inspect"]["listMachines"]>>] };
export type MachineWrites = { deleteMachine: [{ name: string; namespace: string }, void] };

export const MACHINE_DASHBOARD: DashboardFeature<MachineReads, MachineWrites> = {
  reads: { machines: (_params, { client, signal }) => client.inspect.listMachines({ limit: DASHBOARD_PAGE_ROWS, signal }) },
  writes: {
    deleteMachine(params, { client, signal }) {
      const namespace = params.text("namespace");
      return (namespace === "" ? client : client.namespace(namespace)).admin.deleteMachine(params.text("name"), { signal });
    },
  },
};
