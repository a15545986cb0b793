/** The JSON API of queues and rate limiters, and its OpenAPI document. A route translates its request and calls the gRPC method. */
import { REQUIRES_NOTHING, REQUIRES_USER } from "../../../core/kv/auth/authorizer.ts";
import { EngineError, invalidArgument } from "../../../errors.ts";
import { decodeText } from "../../../host/text.ts";
import { RpcError } from "../../../rpc/index.ts";
import { VERSION } from "../../../version.ts";
import type { ServedMethod } from "../../../server/grpc/handlers.ts";
import type { AdmittedRequest } from "../../../server/http/guarded-call.ts";
import { JSON_TYPE, type HttpCall } from "../../../server/http/http-call.ts";
import type { Route } from "../../../server/http/route.ts";
import { readJsonRequest, readRequest, toJsonText, toMessage, type Fields, type Schema } from "./api-schema.ts";
import { object, OPERATIONS, type Operation } from "./api-table.ts";

/** Shared caches must not store a response that a cookie authorized. */
const HEADERS = { ...JSON_TYPE, "cache-control": "no-store" };

const ERRORS = {
  400: "The request is invalid and has changed nothing. The message starts with the name of the field.",
  401: "The token is missing or invalid.",
  403: "The user lacks a permission.",
  404: "The job or the path does not exist.",
  409: "The claim has ended. Stop working on its job.",
  429: "The backlog is full, or a limit is exceeded. Retry later.",
  503: "This member cannot serve the request. Try another.",
  504: "The request timed out, and may have been applied.",
  507: "The storage quota is exceeded.",
};

export function pathPatternOf({ path }: Operation): RegExp {
  return new RegExp(`^${path.replaceAll(/\{(\w+)\}/g, "(?<$1>[^/]+)")}$`);
}

/** Validates and returns the fields in the URL. */
export function readParameters(operation: Operation, call: HttpCall, path: RegExp): Fields {
  const inPath = Object.entries(path.exec(call.path)!.groups!).map(([name, text]) => [name, decodeSegment(name, text)] as const);
  const entries = [...inPath, ...call.query];
  const parameters = readRequest(operation.parameters, Object.fromEntries(entries), "json");
  if (entries.length > Object.keys(parameters).length) throw invalidArgument(entries.at(-1)![0], "must be given only once");
  return parameters;
}

/** The OpenAPI document also describes `otherOperations`. */
export function createQueueRoutes(
  methods: readonly ServedMethod[],
  otherOperations: Readonly<Record<string, Operation>>,
): Route[] {
  const routes = Object.entries(OPERATIONS).map(([name, operation]): Route => {
    const path = pathPatternOf(operation);
    const served = methods.find(({ method }) => method.path.startsWith("/d_engine.queues.") && method.path.endsWith(`/${name}`))!;
    return {
      operation: name,
      path,
      method: operation.method,
      // Only a user's body is parsed. The method's own rule then authorizes the request.
      rule: { mode: "write", requiredPermissions: () => REQUIRES_USER },
      handle: (request) => serveOperation(operation, readParameters(operation, request.call, path), served, request),
    };
  });
  let document: string | undefined;
  return [
    ...routes,
    {
      operation: "OpenApi",
      path: /^\/v1\/openapi\.json$/,
      method: "GET",
      rule: { mode: "open", requiredPermissions: () => REQUIRES_NOTHING },
      handle: ({ call }) =>
        call.respond(200, JSON_TYPE, (document ??= JSON.stringify(describeApi({ ...OPERATIONS, ...otherOperations })))),
    },
  ];
}

async function serveOperation(
  operation: Operation,
  parameters: Fields,
  served: ServedMethod,
  { call, context }: AdmittedRequest,
): Promise<void> {
  const body = readJsonRequest(operation.body, call.body.length === 0 ? "{}" : (decodeText(call.body) ?? ""));
  // A worker that dies during its poll only half-closes the connection, and must not be given a job.
  if (operation === OPERATIONS.Claim) call.onHalfClosed(() => call.abort());
  try {
    const response = await served.handler(toMessage(operation.request, { ...parameters, ...body }), context);
    call.respond(200, HEADERS, `${toJsonText(operation.response, response)}\n`);
  } catch (error) {
    throw RpcError.is(error) && EngineError.is(error.cause) ? error.cause : error;
  }
}

function decodeSegment(name: string, segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    throw invalidArgument(name, "must be percent-encoded UTF-8");
  }
}

function describeApi(operations: Readonly<Record<string, Operation>>): object {
  const toContent = (schema: Schema, type = "application/json"): object => ({ [type]: { schema } });
  const error = object({ error: { type: "string" } }, { code: { type: "string" }, mayHaveApplied: { type: "boolean" } });
  const content = { ...toContent(error), "text/plain": {} };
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
    info: { title: "d-engine queues, rate limiters and channels", version: VERSION },
    security: [{}, { token: [] }],
    paths,
    components: {
      securitySchemes: { token: { type: "http", scheme: "bearer", description: "From POST /v3/auth/authenticate." } },
      responses: Object.fromEntries(Object.entries(ERRORS).map(([status, description]) => [status, { description, content }])),
    },
  };
}
