/**
 * An attached thread's end of the boundary: a message port to the node's thread that can be
 * transferred to whichever thread needs it. Closing it releases only that thread's resources on the
 * node.
 */
// oxlint-disable-next-line no-restricted-imports -- type-only import
import type { MessagePort } from "node:worker_threads";
import type { FromNode, NodePort, ToNode } from "../../protocol/messages.ts";
import { getCallBytes } from "../../protocol/call-table.ts";

/** Opens the port returned by NodePort.attach, on the thread that uses it. */
export function openAttachedPort(port: MessagePort): NodePort {
  let receiver: ((messages: readonly FromNode[]) => void) | undefined;
  return {
    post: (messages: readonly ToNode[]) => port.postMessage(messages, getTransferList(messages)),
    onMessages: (receive) => {
      receiver = receive;
      port.on("message", (messages: readonly FromNode[]) => receive(messages));
    },
    onExit: (listener) => {
      port.once("close", () => {
        // Synthesize "closed", which is usually the node's last message and may be lost when its thread exits.
        receiver?.([{ kind: "closed" }]);
        listener("its port was closed");
      });
    },
    ref: () => port.ref(),
    unref: () => port.unref(),
    terminate: () => {
      port.close();
      return Promise.resolve();
    },
  };
}

/** Returns the buffers of packed calls, for transfer to the node's thread. */
export function getTransferList(messages: readonly ToNode[]): ArrayBuffer[] {
  const transfer: ArrayBuffer[] = [];
  for (const message of messages) {
    const bytes = getCallBytes(message);
    if (bytes !== undefined && bytes.buffer instanceof ArrayBuffer) transfer.push(bytes.buffer);
  }
  return transfer;
}
