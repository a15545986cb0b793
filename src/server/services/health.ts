/**
 * The gRPC health service. It reports SERVING while the node is alive, even without a quorum. The
 * HTTP endpoint /readyz checks for quorum.
 */
import type { Timer } from "../../host/time/clock.ts";
import { RpcError, GrpcStatus } from "../../rpc/index.ts";
import type { ServiceHandlers } from "../grpc/handlers.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import { PROTO_ENUMS } from "../../wire/schema/tables.generated.ts";
import { HEALTH_WATCH_POLL_MS } from "../limits.ts";

const { SERVING, NOT_SERVING, SERVICE_UNKNOWN } = PROTO_ENUMS["grpc.health.v1.HealthCheckResponse.ServingStatus"];

export function healthService(context: ServiceContext): ServiceHandlers<"grpc.health.v1.Health"> {
  const statusOf = (service: string): number => {
    if (service !== "") return SERVICE_UNKNOWN;
    return context.backend.client.health().live ? SERVING : NOT_SERVING;
  };
  return {
    Check: ({ service }) => {
      if (service !== "") throw new RpcError(GrpcStatus.NOT_FOUND, "unknown service");
      return { status: statusOf(service) };
    },
    Watch: ({ service }, call) => {
      let sentStatus: number | undefined;
      let timer: Timer;
      const poll = (): void => {
        const status = statusOf(service);
        if (status !== sentStatus) call.send({ status });
        sentStatus = status;
        timer = context.backend.clock.setTimer(HEALTH_WATCH_POLL_MS, poll);
        timer.unref?.();
      };
      poll();
      context.onEnd(call, (cancellation) => {
        timer.cancel();
        if (cancellation === undefined) call.end();
      });
    },
  };
}
