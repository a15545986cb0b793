/** Assembles the kernel's and the features' services into methods for the gRPC server and the JSON gateway. */
import { serverMethod, type ServedMethod, type ServiceHandlers } from "./grpc/handlers.ts";
import type { ServiceContext } from "./grpc/service-context.ts";
import { authService } from "./services/auth.ts";
import { clusterService } from "./services/cluster.ts";
import { healthService } from "./services/health.ts";
import { kvService } from "./services/kv.ts";
import { leaseService } from "./services/lease.ts";
import { maintenanceService } from "./services/maintenance.ts";
import { clusterManagementService, raftClientService } from "./services/d-engine-client.ts";
import { reflectionService } from "./services/reflection.ts";
import { remoteService } from "./services/remote.ts";
import { Guard, type CallerHandler } from "./auth/guard.ts";
import type { Rule } from "./auth/rule.ts";
import { RULES, type KernelServiceName } from "./method-permissions.ts";
import type { Authenticator } from "./auth/authenticator.ts";
import { gatewayPathsOf, type MethodRow } from "../wire/schema/services.ts";
import type { CallContext } from "../rpc/index.ts";
import { SERVICES } from "../wire/schema/tables.generated.ts";
import { throwWireError } from "./grpc/etcd-errors.ts";
import { assert } from "../core/assert.ts";
import { SERVER_FEATURES } from "../features/server.ts";
import type { Route } from "./http/route.ts";
import { createOpenApiRoute } from "./operations/operation-api.ts";
import type { Service } from "./server-feature.ts";
import { WatchStream } from "./watches/watch-stream.ts";

const REFLECTION = "grpc.reflection.v1.ServerReflection";

/** Creates the guarded methods of all services. `maxMessageBytes` limits the request size. */
export function createMethods(context: ServiceContext, authenticator: Authenticator, maxMessageBytes: number): ServedMethod[] {
  context.backend.authCache.open().catch(() => {}); // The first call retries and surfaces the error.
  const kernel = <Name extends KernelServiceName>(name: Name, handlers: ServiceHandlers<Name>, checksLeader = false): Service =>
    ({ name, rules: RULES[name], handlers, checksLeader }) as Service;
  const services = [
    kernel("etcdserverpb.KV", kvService(context)),
    kernel("etcdserverpb.Watch", { Watch: (call, caller) => new WatchStream(context, call, caller).start() }, true),
    kernel("etcdserverpb.Lease", leaseService(context), true),
    kernel("etcdserverpb.Cluster", clusterService(context), true),
    kernel("etcdserverpb.Maintenance", maintenanceService(context)),
    kernel("etcdserverpb.Auth", authService(context, authenticator)),
    ...SERVER_FEATURES.flatMap((feature) => feature.services?.(context) ?? []),
    kernel("grpc.health.v1.Health", healthService(context)),
    kernel(REFLECTION, reflectionService()),
    kernel("d_engine.client.RaftClientService", raftClientService(context)),
    kernel("d_engine.server.cluster.ClusterManagementService", clusterManagementService(context)),
    kernel("d_engine.remote.Remote", remoteService(context, maxMessageBytes)),
  ];
  assert(services.length === Object.keys(SERVICES).length, "every service of wire/proto is served");
  return services.flatMap((service) => {
    // Older tools use the same messages under another service name.
    const names = service.name === REFLECTION ? [REFLECTION, "grpc.reflection.v1alpha.ServerReflection"] : [service.name];
    return names.flatMap((name) => bindService(context, authenticator, service, name));
  });
}

/** Creates the routes of all features, and that of the document that describes them. */
export function createFeatureRoutes(context: ServiceContext, methods: readonly ServedMethod[]): Route[] {
  const routes = SERVER_FEATURES.flatMap((feature) => feature.routes?.(context, methods) ?? []);
  return [...routes, createOpenApiRoute(Object.assign({}, ...SERVER_FEATURES.map(({ operations }) => operations)))];
}

function bindService(context: ServiceContext, authenticator: Authenticator, service: Service, servedAs: string): ServedMethod[] {
  return Object.entries(SERVICES[service.name] as Readonly<Record<string, MethodRow>>).map(([name, row]) => {
    const [kind, request, response] = row;
    const rule = (service.rules as Readonly<Record<string, Rule<unknown>>>)[name]!;
    const handle = (service.handlers as Readonly<Record<string, CallerHandler>>)[name]!;
    const checksLeader = service.checksLeader === true;
    const handler: CallerHandler = (input, call, caller) => {
      try {
        if (checksLeader) context.checkLeader(call);
        // A bidirectional handler takes only the call, with no separate request.
        const result = kind === "bidi" ? handle(call, caller, caller) : handle(input, call, caller);
        return result instanceof Promise ? result.catch(throwWireError) : result;
      } catch (error) {
        return throwWireError(error);
      }
    };
    const guard = new Guard(context.backend, authenticator, { operation: name, kind, rule, handler });
    return {
      kind,
      request,
      response,
      method: serverMethod(`/${servedAs}/${name}`, row),
      paths: gatewayPathsOf(service.name, name),
      isProtected: rule.mode !== "open",
      mayBlock: rule.mayBlock === true,
      handler: (input, call) => guard.serve(input, call as CallContext),
    };
  });
}
