/** The Watch service. A stream multiplexes many watches and is handled by watches/watch-stream.ts. */
import type { ServiceHandlers } from "../grpc/handlers.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import { WatchStream } from "../watches/watch-stream.ts";

export function watchService(context: ServiceContext): ServiceHandlers<"etcdserverpb.Watch"> {
  return {
    Watch: (call, caller) => {
      context.admit(call);
      const stream = new WatchStream(context, call, caller);
      stream.start();
    },
  };
}
