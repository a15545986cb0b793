/**
 * The gRPC health service. It reports SERVING while the node is alive, even without a quorum. The
 * HTTP endpoint /readyz checks for quorum.
 */
import type { Timer } from "../../host/clock.ts";
import { type ResponseStream, RpcError, GrpcStatus } from "../../rpc/index.ts";
import type { ServiceAnswer, ServiceHandlers } from "../handlers.ts";
import type { ServiceContext } from "../service-context.ts";

const SERVING = 1;
const NOT_SERVING = 2;
const SERVICE_UNKNOWN = 3;
/** Polling interval for state changes. */
const EVERY_MS = 1_000;

export function healthService(context: ServiceContext): ServiceHandlers<"grpc.health.v1.Health"> {
  const now = (): number => (context.backend.node.live ? SERVING : NOT_SERVING);
  return {
    Check: (request) => {
      if (request.service !== "") throw new RpcError(GrpcStatus.NOT_FOUND, "unknown service");
      return { status: now() };
    },
    Watch: (request, call) => watch(context, request.service === "" ? now : (): number => SERVICE_UNKNOWN, call),
  };
}

function watch(
  context: ServiceContext,
  now: () => number,
  call: ResponseStream<ServiceAnswer<"grpc.health.v1.HealthCheckResponse">>,
): void {
  let told = now();
  call.send({ status: told });
  let timer: Timer | undefined = undefined;
  const look = (): void => {
    const status = now();
    if (status !== told) call.send({ status });
    told = status;
    timer = context.backend.clock.setTimer(EVERY_MS, look);
    timer.unref?.();
  };
  look();
  const forgetStop = context.onStop(() => {
    timer?.cancel();
    call.end();
  });
  call.onCancel(() => {
    timer?.cancel();
    forgetStop();
  });
}
