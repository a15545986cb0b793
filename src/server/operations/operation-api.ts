/**
 * Serves operations over gRPC and as JSON, and describes them in OpenAPI. Every call goes through its caller's own client, as
 * with connect(), which authorizes each step and counts it against the caller's limits.
 */
import { EngineError, invalidArgument, type AnyEngineError } from "../../errors.ts";
import { decodeText } from "../../host/text.ts";
import { RpcError } from "../../rpc/index.ts";
import { VERSION } from "../../version.ts";
import type { ServedMethod } from "../grpc/handlers.ts";
import { JSON_TYPE, type HttpCall } from "../http/http-call.ts";
import type { AdmittedRequest, Route } from "../http/route.ts";
import { readJsonRequest, readRequest, toJsonText, toMessage, type Fields, type Schema } from "./schema.ts";
import type { Client } from "../../client/client.ts";
import { assert } from "../../core/assert.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import type { CallContext } from "../../rpc/grpc/handler.ts";
import { anyUser, OPEN_RULE, type AuthorizationMode } from "../auth/rule.ts";
import type { Backend } from "../grpc/backend.ts";
import { toWireError } from "../grpc/etcd-errors.ts";
import { SCHEMAS, type Operation, type OperationTable } from "./operation.ts";
import type { ServiceName } from "../../wire/schema/services.ts";

/** Shared caches must not store a response that a cookie authorized. */
const HEADERS = { ...JSON_TYPE, "cache-control": "no-store" };

const DROPPED_BODY_WARNING = "the request body was ignored, because it is too large; send only what you need";

const ERRORS = {
  400: "The request is invalid and has changed nothing. The message starts with the name of the field.",
  401: "The token is missing or invalid.",
  403: "The user lacks a permission.",
  404: "The job, the machine or the path does not exist.",
  409: "The claim has ended, so stop working on its job. Or a newer job has a retry's key, or a machine's command threw.",
  429: "The backlog is full, or a limit is exceeded. Retry later.",
  431: "The URL or the headers are too long.",
  501: "The cluster has not finished its upgrade to a version that supports the request.",
  503: "This member cannot serve the request. Try another.",
  504: "The request timed out, and may have been applied.",
  507: "The storage quota is exceeded.",
};

/** etcd's texts for these errors would hide which field, limit or job is meant. */
const EXPLAINED_CODES: ReadonlySet<string> = new Set(["INVALID_ARGUMENT", "OVERLOADED", "REJECTED", "NOT_FOUND"]);

export type NamespacedClient = ReturnType<Client["namespace"]>;

/** `Request` has the fields of the operation's schema, except for the namespace, which `client` is already in. */
export type OperationHandler<Request> = (client: NamespacedClient, request: Request, call: CallContext) => Promise<object>;

/** Converts an engine error for gRPC. The JSON API reports the cause. */
export function toOperationError(error: unknown): unknown {
  if (!EngineError.is(error)) return error;
  const { code, message } = toWireError(error) as RpcError;
  const isExplained = EXPLAINED_CODES.has(error.code) || isAboutProcess(error);
  return new RpcError(code, isExplained ? error.message : message, { cause: error });
}

/** etcd has no error for an application's process that is missing. */
function isAboutProcess(error: AnyEngineError): boolean {
  return error.code === "TIMEOUT"
    ? error.details.waitedFor === "process"
    : error.code === "UNAVAILABLE" && error.details.reason === "noProcess";
}

export function clientIn(backend: Backend, caller: Caller, namespace: unknown): NamespacedClient {
  const client = backend.clientFor(caller);
  return namespace === undefined ? client : client.namespace(namespace as string);
}

/** Returns the handlers of the gRPC service whose methods are these operations. */
export function toServiceHandlers<Name extends string, Request>(
  backend: Backend,
  operations: OperationTable<Name>,
  handlers: Readonly<Record<Name, OperationHandler<Request>>>,
): Record<Name, (message: Fields, call: CallContext, caller: Caller) => Promise<never>> {
  const methods = (Object.keys(operations) as Name[]).map((name) => {
    const method = async (message: Fields, call: CallContext, caller: Caller): Promise<unknown> => {
      try {
        const { namespace, ...request } = readRequest(operations[name].request, message, "proto");
        const response = await handlers[name](clientIn(backend, caller, namespace), request as Request, call);
        return toMessage(operations[name].response, response);
      } catch (error) {
        throw toOperationError(error);
      }
    };
    return [name, method];
  });
  return Object.fromEntries(methods);
}

/** Returns the route of an operation. Only a user's request is parsed. `handle` receives the validated fields of the URL. */
export function toRoute(
  name: string,
  operation: Operation,
  mode: AuthorizationMode,
  handle: (request: AdmittedRequest, parameters: Fields) => Promise<void>,
): Route {
  const path = new RegExp(`^${operation.path.replaceAll(/\{(\w+)\}/g, "(?<$1>[^/]+)")}$`);
  const readParameters = (call: HttpCall): Fields => {
    const inPath = Object.entries(path.exec(call.path)!.groups!).map(([key, text]) => [key, decodeSegment(key, text)] as const);
    const entries = [...inPath, ...call.query];
    const parameters = readRequest(operation.parameters, Object.fromEntries(entries), "json");
    if (entries.length > Object.keys(parameters).length) throw invalidArgument(entries.at(-1)![0], "must be given only once");
    return parameters;
  };
  const { method } = operation;
  return {
    operation: name,
    path,
    method,
    rule: anyUser(mode),
    mayDropBody: operation.fallbackBody !== undefined,
    handle: (request) => handle(request, readParameters(request.call)),
  };
}

/** Returns routes that translate their requests and call the methods of `service`, whose own rules then authorize them. */
export function toJsonRoutes(service: ServiceName, operations: OperationTable, methods: readonly ServedMethod[]): Route[] {
  return Object.entries(operations).map(([name, operation]) => {
    const served = methods.find(({ method }) => method.path === `/${service}/${name}`);
    assert(served !== undefined, "a translated operation is a method of its service");
    return toRoute(name, operation, "write", async ({ call, context }, parameters) => {
      const isDropped = call.isBodyDropped === true;
      // An operation with a fallback body, such as the report of a failed job, must succeed even if its text is not valid UTF-8.
      const decoded = operation.fallbackBody === undefined ? decodeText(call.body) : new TextDecoder().decode(call.body);
      const text = call.body.length === 0 ? "{}" : (decoded ?? "");
      const body = isDropped ? operation.fallbackBody : readJsonRequest(operation.body, text);
      if (served.mayBlock) call.onHalfClosed(() => call.abort());
      try {
        const response = await served.handler(toMessage(operation.request, { ...parameters, ...body }), context);
        const fields = isDropped ? { ...(response as Fields), warning: DROPPED_BODY_WARNING } : response;
        call.respond(200, HEADERS, `${toJsonText(operation.response, fields)}\n`);
      } catch (error) {
        throw RpcError.is(error) && EngineError.is(error.cause) ? error.cause : error;
      }
    });
  });
}

export function createOpenApiRoute(operations: OperationTable): Route {
  let document: string | undefined;
  const handle: Route["handle"] = ({ call }) =>
    call.respond(200, JSON_TYPE, (document ??= JSON.stringify(describeApi(operations))));
  return { operation: "OpenApi", path: /^\/v1\/openapi\.json$/, method: "GET", rule: OPEN_RULE, handle };
}

function decodeSegment(name: string, segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    throw invalidArgument(name, "must be percent-encoded UTF-8");
  }
}

function describeApi(operations: OperationTable): object {
  const toContent = (schema: Schema, type = "application/json"): object => ({ [type]: { schema } });
  const { object, STRING, FLAG } = SCHEMAS;
  const error = object({ error: STRING }, { code: STRING, mayHaveApplied: FLAG });
  const content = toContent(error);
  const errors = Object.fromEntries(Object.keys(ERRORS).map((status) => [status, { $ref: `#/components/responses/${status}` }]));
  const paths: Record<string, object> = {};
  for (const [operationId, { summary, method, path, parameters, body, response, responseType }] of Object.entries(operations)) {
    const description = {
      operationId,
      summary,
      parameters: Object.entries(parameters.properties!).map(([name, schema]) => {
        const required = parameters.required!.includes(name);
        return { name, in: required ? "path" : "query", required, schema };
      }),
      requestBody: method === "GET" ? undefined : { required: body.required!.length > 0, content: toContent(body) },
      responses: { 200: { description: "Success.", content: toContent(response, responseType) }, ...errors },
    };
    paths[path] = { ...paths[path], [method.toLowerCase()]: description };
  }
  return {
    openapi: "3.1.0",
    info: { title: "d-engine queues, rate limiters, channels and state machines", version: VERSION },
    security: [{}, { token: [] }],
    paths,
    components: {
      securitySchemes: { token: { type: "http", scheme: "bearer", description: "From POST /v3/auth/authenticate." } },
      responses: Object.fromEntries(Object.entries(ERRORS).map(([status, description]) => [status, { description, content }])),
    },
  };
}
