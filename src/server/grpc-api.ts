/** Assembles all services of a backend into methods for the gRPC server and the JSON gateway. */
import type { Backend } from "./grpc/backend.ts";
import { createServedMethods, type ServedMethod, type ServiceHandlers } from "./grpc/handlers.ts";
import { ServiceContext } from "./grpc/service-context.ts";
import { authService } from "./services/auth.ts";
import { clusterService } from "./services/cluster.ts";
import { electionService } from "./services/election.ts";
import { healthService } from "./services/health.ts";
import { kvService } from "./services/kv.ts";
import { leaseService } from "./services/lease.ts";
import { lockService } from "./services/lock.ts";
import { maintenanceService } from "./services/maintenance.ts";
import { clusterManagementService, raftClientService } from "./services/d-engine-client.ts";
import { reflectionService } from "./services/reflection.ts";
import { remoteService } from "./services/remote.ts";
import { watchService } from "./services/watch.ts";
import { Guard, type CallerHandler } from "./auth/guard.ts";
import type { Rule } from "./auth/rule.ts";
import { RULES } from "./method-permissions.ts";
import type { Authenticator } from "./auth/authenticator.ts";
import type { ServiceName } from "../wire/schema/services.ts";
import type { CallContext } from "../rpc/index.ts";
import { WATCH_PROGRESS_NOTIFY_MS_DEFAULT } from "./limits.ts";

/** All services of one server. */
export interface Api {
  readonly methods: readonly ServedMethod[];
  readonly authenticator: Authenticator;
  /**
   * Terminates calls that may block indefinitely, such as watches, locks and health checks, so that
   * their clients fail over to another member.
   */
  stop(): void;
}

/**
 * Creates all services. `clientUrls` returns this member's advertised client URLs, for MemberList.
 * `watchProgressMs` is the idle time after which a watch that requested progress notifications gets
 * one (default: ten minutes). `maxMessageBytes` limits the request size.
 */
export function createApi(
  backend: Backend,
  authenticator: Authenticator,
  maxMessageBytes: number,
  clientUrls: () => readonly string[] = (): readonly string[] => [],
  watchProgressMs: number = WATCH_PROGRESS_NOTIFY_MS_DEFAULT,
): Api {
  const context = new ServiceContext(backend, clientUrls, watchProgressMs);
  const { authCache } = backend.internals;
  authCache.open().catch(() => {}); // The first call retries and surfaces the error.
  const bindService = <Service extends ServiceName>(
    service: Service,
    handlers: ServiceHandlers<Service>,
    path?: string,
  ): ServedMethod[] => {
    const createGuardedHandler: Parameters<typeof createServedMethods>[1] = (name, kind) => {
      const rule = (RULES[service] as Readonly<Record<string, Rule<never>>>)[name]!;
      const guard = new Guard(
        { backend, authenticator },
        { operation: name, kind, rule, handler: (handlers as Record<string, CallerHandler>)[name]! },
      );
      return { handler: (request, call) => guard.serve(request, call as CallContext), isProtected: rule.mode !== "open" };
    };
    return createServedMethods(service, createGuardedHandler, path);
  };
  const methods = [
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
    ...bindService("d_engine.remote.Remote", remoteService(context, maxMessageBytes)),
  ];
  return { methods, authenticator, stop: () => context.stop() };
}
