/** Posts messages to the node and fails the calls whose messages cannot be sent. */
import { EngineError, toWire } from "../../errors.ts";
import type { FromNode, NodePort, ToNode } from "../../protocol/messages.ts";

/**
 * Posts the messages, falling back to one at a time if there is not enough memory to clone them
 * all. For each call whose message still cannot be cloned, `receive` gets a failure as if the node
 * had rejected it.
 */
export function postOrFail(
  port: Pick<NodePort, "post">,
  messages: readonly ToNode[],
  receive: (failure: FromNode) => void,
): void {
  try {
    port.post(messages);
  } catch (error) {
    // A DataCloneError means nothing was sent. Any other error is a bug in a same-thread node,
    // which may already have read the messages.
    if (!(error instanceof DOMException) || error.name !== "DataCloneError") throw error;
    if (messages.length > 1) {
      for (const message of messages) postOrFail(port, [message], receive);
      return;
    }
    const [message] = messages;
    if (message === undefined || !("call" in message)) return;
    const failure = new EngineError("INTERNAL", `failed to send call to the node: ${error.message}`, {
      invariant: "calls can be cloned",
    });
    receive({ kind: "failed", call: message.call, error: toWire(failure) });
  }
}
