/**
 * The Watch service. One stream can have many watches. watches/watch-stream.ts handles a stream.
 */
import type { ServiceHandlers } from "../handlers.ts";
import type { ServiceContext } from "../service-context.ts";
import { WatchStream } from "../watches/watch-stream.ts";

/** Returns the handlers. */
export function watchService(context: ServiceContext): ServiceHandlers<"etcdserverpb.Watch"> {
  return {
    Watch: (call, caller) => {
      context.admit(call);
      const stream = new WatchStream(context, call, caller);
      stream.start();
    },
  };
}
