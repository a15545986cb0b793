/** All services for one backend, as methods that a gRPC server or a JSON gateway can call. */
import type { Backend } from "./backend.ts";
import { servedMethods, type ServedMethod } from "./handlers.ts";
import { ServiceContext } from "./service-context.ts";
import { authDisabledService } from "./services/auth-disabled.ts";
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

/** All services of one server. */
export interface Api {
  readonly methods: readonly ServedMethod[];
  /**
   * Ends the calls that may wait for ever, such as watches, locks and health checks. Their clients
   * then turn to another member.
   */
  stop(): void;
}

/** Etcd has the same default. */
const WATCH_PROGRESS_MS = 600_000;

/**
 * Creates all services. `clientUrls` returns the URLs at which clients reach this member, for
 * MemberList. `watchProgressMs` is how long a watch may get nothing until it is told its progress,
 * if it has asked for such notices. Default: ten minutes. `messageBytesMax` bounds a request.
 */
export function createApi(
  backend: Backend,
  messageBytesMax: number,
  clientUrls: () => readonly string[] = (): readonly string[] => [],
  watchProgressMs: number = WATCH_PROGRESS_MS,
): Api {
  const context = new ServiceContext(backend, clientUrls, watchProgressMs);
  const methods = [
    ...servedMethods("etcdserverpb.KV", kvService(context)),
    ...servedMethods("etcdserverpb.Watch", watchService(context)),
    ...servedMethods("etcdserverpb.Lease", leaseService(context)),
    ...servedMethods("etcdserverpb.Cluster", clusterService(context)),
    ...servedMethods("etcdserverpb.Maintenance", maintenanceService(context)),
    ...servedMethods("etcdserverpb.Auth", authDisabledService(context)),
    ...servedMethods("v3lockpb.Lock", lockService(context)),
    ...servedMethods("v3electionpb.Election", electionService(context)),
    ...servedMethods("grpc.health.v1.Health", healthService(context)),
    ...servedMethods("grpc.reflection.v1.ServerReflection", reflectionService()),
    // Older tools ask for the same messages under this name.
    ...servedMethods("grpc.reflection.v1.ServerReflection", reflectionService(), "grpc.reflection.v1alpha.ServerReflection"),
    ...servedMethods("d_engine.client.RaftClientService", raftClientService(context)),
    ...servedMethods("d_engine.server.cluster.ClusterManagementService", clusterManagementService(context)),
    ...servedMethods("d_engine.remote.Remote", remoteService(context, messageBytesMax)),
  ];
  return { methods, stop: () => context.stop() };
}
