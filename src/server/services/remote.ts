/** The service behind connect(). Each stream is served by remote/remote-stream.ts. */
import { ByteBudget } from "../../host/memory/byte-budget.ts";
import { etcdError, toWireError } from "../grpc/etcd-errors.ts";
import type { ServiceHandlers } from "../grpc/handlers.ts";
import { RemoteStream } from "../remote/remote-stream.ts";
import { WriteWindow } from "../remote/write-window.ts";
import type { ServiceContext } from "../grpc/service-context.ts";

export function remoteService(context: ServiceContext, maxMessageBytes: number): ServiceHandlers<"d_engine.remote.Remote"> {
  const { maxWatchesBytes, maxResponseBytes } = context.backend;
  const budget = new ByteBudget(Math.max(maxWatchesBytes, 4 * maxMessageBytes));
  const writes = new WriteWindow(2 * maxResponseBytes, Math.max(2 * maxResponseBytes, 4 * maxMessageBytes));
  return {
    Calls: async (call, caller) => {
      let writable: Promise<void> | undefined;
      const onWritable = (): void => {
        writable = undefined;
        stream.onWritable();
      };
      const fail = (error: unknown): void => call.fail(toWireError(error));
      const stream = new RemoteStream({
        engine: context.backend.internals,
        caller,
        budget,
        writes,
        maxMessageBytes,
        end: fail,
        send: (response) => {
          if (!call.send(response)) writable ??= call.writable().then(onWritable).catch(fail);
          return writable === undefined;
        },
      });
      // The loop below would miss a cancellation while it waits for the write window instead of a request.
      call.onCancel(() => stream.close());
      const unregisterStop = context.onStop(() => fail(etcdError("stopped")));
      try {
        for await (const request of call) {
          stream.receive(request);
          // Backpressure: stop reading requests from a client that is not reading its responses.
          if (writable !== undefined) await writable;
          const readable = stream.whenReadable();
          if (readable !== undefined) await readable;
        }
      } finally {
        unregisterStop();
        stream.close();
      }
    },
  };
}
