/**
 * The gRPC health service. It reports SERVING while the node is alive, even without a quorum. The
 * HTTP endpoint /readyz checks for quorum.
 */
import type { Timer } from "../../host/clock.ts";
import { type ResponseStream, RpcError, GrpcStatus } from "../../rpc/index.ts";
import type { ServiceResponse, ServiceHandlers } from "../grpc/handlers.ts";
import type { ServiceContext } from "../grpc/service-context.ts";

/** Interval at which a gRPC health watch polls the node, and so the longest delay before it reports a change. */
const HEALTH_WATCH_POLL_MS = 1_000;
const SERVING = 1;
const NOT_SERVING = 2;
const SERVICE_UNKNOWN = 3;

export function healthService(context: ServiceContext): ServiceHandlers<"grpc.health.v1.Health"> {
  const currentStatus = (): number => (context.backend.node.live ? SERVING : NOT_SERVING);
  return {
    Check: (request) => {
      if (request.service !== "") throw new RpcError(GrpcStatus.NOT_FOUND, "unknown service");
      return { status: currentStatus() };
    },
    Watch: (request, call) => watch(context, request.service === "" ? currentStatus : (): number => SERVICE_UNKNOWN, call),
  };
}

function watch(
  context: ServiceContext,
  currentStatus: () => number,
  call: ResponseStream<ServiceResponse<"grpc.health.v1.HealthCheckResponse">>,
): void {
  let sentStatus = currentStatus();
  call.send({ status: sentStatus });
  let timer: Timer | undefined = undefined;
  const poll = (): void => {
    const status = currentStatus();
    if (status !== sentStatus) call.send({ status });
    sentStatus = status;
    timer = context.backend.clock.setTimer(HEALTH_WATCH_POLL_MS, poll);
    timer.unref?.();
  };
  poll();
  const unregisterStop = context.onStop(() => {
    timer?.cancel();
    call.end();
  });
  call.onCancel(() => {
    timer?.cancel();
    unregisterStop();
  });
}
