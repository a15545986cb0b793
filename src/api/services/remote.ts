/** The service behind connect(). Each stream is served by remote/served-stream.ts. */
import { ByteBudget } from "../../host/byte-budget.ts";
import { etcdError, wireError } from "../etcd-errors.ts";
import { FewAtATime } from "../few-at-a-time.ts";
import type { ServiceHandlers } from "../handlers.ts";
import { ServedStream } from "../remote/served-stream.ts";
import { WriteWindow } from "../remote/write-window.ts";
import type { ServiceContext } from "../service-context.ts";
import { readKeyHistory } from "./key-history.ts";

/** Maximum number of concurrent history page reads. Each may scan the entire history. */
const HISTORIES_MAX = 4;

/** Returns the handlers. `messageBytesMax` is the server's maximum request size. */
export function remoteService(context: ServiceContext, messageBytesMax: number): ServiceHandlers<"d_engine.remote.Remote"> {
  const room = new ByteBudget(Math.max(context.backend.watchesBytesMax, 4 * messageBytesMax));
  const { answerBytesMax } = context.backend.internals.context.settings;
  const writes = new WriteWindow(2 * answerBytesMax, Math.max(2 * answerBytesMax, 4 * messageBytesMax));
  const histories = new FewAtATime(HISTORIES_MAX);
  return {
    History: (request, call) =>
      histories
        .run(() => (call.isCancelled ? Promise.reject(etcdError("cancelled")) : readKeyHistory(context.backend, request)))
        .catch((error: unknown) => Promise.reject(wireError(error) as Error)),
    Calls: async (call, caller) => {
      let writable: Promise<void> | undefined;
      const onWritable = (): void => {
        writable = undefined;
        stream.onWritable();
      };
      const end = (error: unknown): void => call.fail(wireError(error));
      const stream = new ServedStream({
        engine: context.backend.internals,
        caller,
        room,
        writes,
        messageBytesMax,
        end,
        send: (answer) => {
          if (!call.send(answer)) writable ??= call.writable().then(onWritable).catch(end);
          return writable === undefined;
        },
      });
      // The loop below may be waiting for the window, and not for a request.
      call.onCancel(() => stream.close());
      const forgetStop = context.onStop(() => end(etcdError("stopped")));
      try {
        for await (const request of call) {
          stream.receive(request);
          // Backpressure: stop reading requests from a client that is not reading its responses.
          if (writable !== undefined) await writable;
          const readable = stream.whenReadable();
          if (readable !== undefined) await readable;
        }
      } finally {
        forgetStop();
        stream.close();
      }
    },
  };
}
