/** Assembles all services of a backend into methods for the gRPC server and the JSON gateway. */
import { serverMethod, type ServedMethod, type ServiceHandlers } from "./grpc/handlers.ts";
import type { ServiceContext } from "./grpc/service-context.ts";
import { authService } from "./services/auth.ts";
import { clusterService } from "./services/cluster.ts";
import { electionService } from "../features/locks/server/election-service.ts";
import { healthService } from "./services/health.ts";
import { kvService } from "./services/kv.ts";
import { leaseService } from "./services/lease.ts";
import { lockService } from "../features/locks/server/lock-service.ts";
import { maintenanceService } from "./services/maintenance.ts";
import { clusterManagementService, raftClientService } from "./services/d-engine-client.ts";
import { queueServices } from "../features/queues/server/queue-services.ts";
import { reflectionService } from "./services/reflection.ts";
import { remoteService } from "./services/remote.ts";
import { watchService } from "./services/watch.ts";
import { Guard, type CallerHandler } from "./auth/guard.ts";
import type { Rule } from "./auth/rule.ts";
import { RULES } from "./method-permissions.ts";
import type { Authenticator } from "./auth/authenticator.ts";
import { gatewayPathsOf, type MethodRow, type ServiceName } from "../wire/schema/services.ts";
import type { CallContext } from "../rpc/index.ts";
import { SERVICES } from "../wire/schema/tables.ts";
import { throwWireError } from "./grpc/etcd-errors.ts";

/** Creates the guarded methods of all services. `maxMessageBytes` limits the request size. */
export function createMethods(context: ServiceContext, authenticator: Authenticator, maxMessageBytes: number): ServedMethod[] {
  const { backend } = context;
  const { authCache } = backend.internals;
  authCache.open().catch(() => {}); // The first call retries and surfaces the error.
  const bindService = <Service extends ServiceName>(
    service: Service,
    handlers: ServiceHandlers<Service>,
    path: string = service,
  ): ServedMethod[] =>
    Object.entries(SERVICES[service] as Readonly<Record<string, MethodRow>>).map(([name, row]) => {
      const [kind, request, response] = row;
      const rule = (RULES[service] as Readonly<Record<string, Rule<never>>>)[name]!;
      const handler = withWireErrors((handlers as Record<string, CallerHandler>)[name]!);
      const guard = new Guard({ backend, authenticator }, { operation: name, kind, rule, handler });
      return {
        kind,
        request,
        response,
        method: serverMethod(`/${path}/${name}`, row),
        paths: gatewayPathsOf(service, name),
        isProtected: rule.mode !== "open",
        handler: (input, call) => guard.serve(input, call as CallContext),
      };
    });
  const queues = queueServices(context);
  return [
    ...bindService("etcdserverpb.KV", kvService(context)),
    ...bindService("etcdserverpb.Watch", watchService(context)),
    ...bindService("etcdserverpb.Lease", leaseService(context)),
    ...bindService("etcdserverpb.Cluster", clusterService(context)),
    ...bindService("etcdserverpb.Maintenance", maintenanceService(context)),
    ...bindService("etcdserverpb.Auth", authService(context, authenticator)),
    ...bindService("v3lockpb.Lock", lockService(context)),
    ...bindService("v3electionpb.Election", electionService(context)),
    ...bindService("grpc.health.v1.Health", healthService(context)),
    ...bindService("grpc.reflection.v1.ServerReflection", reflectionService()),
    // Older tools use the same messages under this service name.
    ...bindService("grpc.reflection.v1.ServerReflection", reflectionService(), "grpc.reflection.v1alpha.ServerReflection"),
    ...bindService("d_engine.client.RaftClientService", raftClientService(context)),
    ...bindService("d_engine.server.cluster.ClusterManagementService", clusterManagementService(context)),
    ...bindService("d_engine.queues.Queues", queues),
    ...bindService("d_engine.queues.RateLimiters", queues),
    ...bindService("d_engine.remote.Remote", remoteService(context, maxMessageBytes)),
  ];
}

function withWireErrors(handler: CallerHandler): CallerHandler {
  return (request, call, caller) => {
    try {
      const result = handler(request, call, caller);
      return result instanceof Promise ? result.catch(throwWireError) : result;
    } catch (error) {
      return throwWireError(error);
    }
  };
}
