/** Assembles all services of a backend into methods for the gRPC server and the JSON gateway. */
import type { Backend } from "./backend.ts";
import { servedMethods, type ServedMethod, type ServiceHandlers } from "./handlers.ts";
import { ServiceContext } from "./service-context.ts";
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
import { RULES } from "./auth/rules.ts";
import type { Logins } from "./logins/logins.ts";
import type { ServiceName } from "./schema/services.ts";
import type { CallContext } from "../rpc/index.ts";

/** All services of one server. */
export interface Api {
  readonly methods: readonly ServedMethod[];
  readonly logins: Logins;
  /**
   * Terminates calls that may block indefinitely, such as watches, locks and health checks, so that
   * their clients fail over to another member.
   */
  stop(): void;
}

/** Same default as etcd. */
const WATCH_PROGRESS_MS = 600_000;

/**
 * Creates all services. `clientUrls` returns this member's advertised client URLs, for MemberList.
 * `watchProgressMs` is the idle time after which a watch that requested progress notifications gets
 * one (default: ten minutes). `messageBytesMax` limits the request size.
 */
export function createApi(
  backend: Backend,
  logins: Logins,
  messageBytesMax: number,
  clientUrls: () => readonly string[] = (): readonly string[] => [],
  watchProgressMs: number = WATCH_PROGRESS_MS,
): Api {
  const context = new ServiceContext(backend, clientUrls, watchProgressMs);
  const { gate } = backend.internals;
  gate.open().catch(() => {}); // The first call retries and surfaces the error.
  const served = <Service extends ServiceName>(
    service: Service,
    handlers: ServiceHandlers<Service>,
    path?: string,
  ): ServedMethod[] => {
    const guarded: Parameters<typeof servedMethods>[1] = (name, kind) => {
      const rule = (RULES[service] as Readonly<Record<string, Rule<never>>>)[name]!;
      const guard = new Guard(
        { backend, logins },
        { operation: name, kind, rule, handler: (handlers as Record<string, CallerHandler>)[name]! },
      );
      return { handler: (request, call) => guard.serve(request, call as CallContext), isProtected: rule.judging !== "open" };
    };
    return servedMethods(service, guarded, path);
  };
  const methods = [
    ...served("etcdserverpb.KV", kvService(context)),
    ...served("etcdserverpb.Watch", watchService(context)),
    ...served("etcdserverpb.Lease", leaseService(context)),
    ...served("etcdserverpb.Cluster", clusterService(context)),
    ...served("etcdserverpb.Maintenance", maintenanceService(context)),
    ...served("etcdserverpb.Auth", authService(context, logins)),
    ...served("v3lockpb.Lock", lockService(context)),
    ...served("v3electionpb.Election", electionService(context)),
    ...served("grpc.health.v1.Health", healthService(context)),
    ...served("grpc.reflection.v1.ServerReflection", reflectionService()),
    // Older tools use the same messages under this service name.
    ...served("grpc.reflection.v1.ServerReflection", reflectionService(), "grpc.reflection.v1alpha.ServerReflection"),
    ...served("d_engine.client.RaftClientService", raftClientService(context)),
    ...served("d_engine.server.cluster.ClusterManagementService", clusterManagementService(context)),
    ...served("d_engine.remote.Remote", remoteService(context, messageBytesMax)),
  ];
  return { methods, logins, stop: () => context.stop() };
}
