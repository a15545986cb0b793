/** The dashboard's calls about state machines. */
import type { Client } from "../../../client/client.ts";
import { encodeBase64, type CallParams, type DashboardFeature } from "../../../dashboard/calls/handler.ts";
import { DASHBOARD_PAGE_ROWS } from "../../../dashboard/limits.ts";
import type { Base64 } from "../../../dashboard/protocol.ts";
import { decodeText, encodeText } from "../../../host/text.ts";
import { executeJson, getJson } from "../client/json-calls.ts";

export type MachineName = { name: string; namespace: string };

export type MachineReads = {
  machines: [{}, Awaited<ReturnType<Client["inspect"]["listMachines"]>>];
  machineState: [MachineName & { path: string }, { value: Base64; revision: number; version: number }];
};

export type MachineWrites = {
  /** An empty `input` is none. */
  executeCommand: [MachineName & { command: string; input: Base64; idempotencyKey: string }, { result: string | undefined }];
  upgradeMachine: [MachineName, number];
  deleteMachine: [MachineName, void];
};

function clientOf(client: Client, params: Pick<CallParams<"namespace">, "text">): Pick<Client, "admin" | "remoteMachine"> {
  const namespace = params.text("namespace");
  return namespace === "" ? client : client.namespace(namespace);
}

export const MACHINE_DASHBOARD: DashboardFeature<MachineReads, MachineWrites> = {
  reads: {
    machines: (_params, { client, signal }) => client.inspect.listMachines({ limit: DASHBOARD_PAGE_ROWS, signal }),
    async machineState(params, { client, signal }) {
      const state = await getJson(clientOf(client, params), params.text("name"), params.text("path"), { signal });
      return { ...state, value: encodeBase64(encodeText(state.value)) };
    },
  },
  writes: {
    executeCommand(params, { client, signal }) {
      const bytes = params.base64("input");
      const input = bytes.length === 0 ? undefined : (decodeText(bytes) ?? "");
      const options = { idempotencyKey: params.text("idempotencyKey"), signal };
      return executeJson(clientOf(client, params), params.text("name"), params.text("command"), input, options);
    },
    upgradeMachine: (params, { client, signal }) =>
      clientOf(client, params).admin.upgradeMachine(params.text("name"), { signal }),
    deleteMachine: (params, { client, signal }) => clientOf(client, params).admin.deleteMachine(params.text("name"), { signal }),
  },
  bulkCalls: ["machineState"],
};
