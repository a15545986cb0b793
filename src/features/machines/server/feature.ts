/** State machines for other languages, over gRPC and as JSON. The fields match wire/proto/d_engine_machines.proto. */
import { prefixEnd } from "../../../core/bytes.ts";
import { MACHINES_DIRECTORY, RESERVED_SEGMENT } from "../../../core/feature-keys.ts";
import { COMMAND_BYTES_MAX } from "../../../core/limits.ts";
import type { Rule } from "../../../server/auth/rule.ts";
import {
  toJsonRoutes,
  toOperationError,
  toServiceHandlers,
  type OperationHandler,
} from "../../../server/operations/operation-api.ts";
import { operation, SCHEMAS } from "../../../server/operations/operation.ts";
import { readRequest, type Fields } from "../../../server/operations/schema.ts";
import type { ServerFeature } from "../../../server/server-feature.ts";
import { executeJson, getJson } from "../client/json-calls.ts";
import { MACHINE_REPLY_BYTES_MAX } from "../limits.ts";

const SERVICE = "d_engine.machines.Machines";
const { object, json, described, text, NAME, COUNT } = SCHEMAS;
/** A path is in the URL, which must fit in the headers of an HTTP request. */
const PATH_CHARACTERS_MAX = 4_096;
const REPLY = json(MACHINE_REPLY_BYTES_MAX);

const OPERATIONS = {
  GetState: operation(
    "Read a part of a machine's state, linearizably.",
    "GET /v1/machines/{machine}/state",
    object({}),
    object({ value: REPLY, revision: COUNT, version: COUNT }),
    { path: described(text(PATH_CHARACTERS_MAX), "A JSON Pointer, such as /owners/17. By default, the whole state.") },
  ),
  Execute: operation(
    "Execute a command of a machine.",
    "POST /v1/machines/{machine}/commands/{command}",
    object({}, { input: json(COMMAND_BYTES_MAX), idempotencyKey: NAME }),
    object({ revision: COUNT }, { result: REPLY }),
  ),
};

type Request = Readonly<Record<"machine" | "command", string>> &
  Partial<Readonly<Record<"path" | "input" | "idempotencyKey", string>>>;

const HANDLERS: Readonly<Record<keyof typeof OPERATIONS, OperationHandler<Request>>> = {
  GetState: (client, { machine, path = "" }) => getJson(client, machine, path, {}),
  Execute: (client, { machine, command, input, idempotencyKey }) =>
    executeJson(client, machine, command, input, { idempotencyKey }),
};

/** Returns the rule of a method that needs these permissions on its machine. The caller's own client checks each step again. */
function machineRule(...kinds: readonly ("read" | "write")[]): Rule<Fields> {
  return {
    mode: "write",
    requiredPermissions: (request) => {
      try {
        const { namespace = "", machine } = readRequest(OPERATIONS.GetState.parameters, request, "proto") as Record<
          string,
          string
        >;
        const start = Buffer.from(`${namespace}${RESERVED_SEGMENT}${MACHINES_DIRECTORY}${machine}/`);
        return kinds.map((kind) => ({ kind, where: { start, end: prefixEnd(start) } }));
      } catch (error) {
        throw toOperationError(error);
      }
    },
  };
}

export const MACHINE_SERVER: ServerFeature = {
  services: ({ backend }) => [
    {
      name: SERVICE,
      rules: { GetState: machineRule("read"), Execute: machineRule("read", "write") },
      handlers: toServiceHandlers(backend, OPERATIONS, HANDLERS),
    },
  ],
  routes: (_context, methods) => toJsonRoutes(SERVICE, OPERATIONS, methods),
  operations: OPERATIONS,
};
