/** Sends messages to the node, and fails the calls whose messages cannot be sent. */
import { EngineError, toWire } from "../../errors.ts";
import type { FromNode, NodePort, ToNode } from "../../node/context/boundary.ts";

/**
 * Posts the messages. If there is no memory to copy them all, each is posted by itself. `receive`
 * then gets a failure for each call whose message still cannot be copied, as if the node had
 * refused it.
 */
export function postOrFail(
  port: Pick<NodePort, "post">,
  messages: readonly ToNode[],
  receive: (failure: FromNode) => void,
): void {
  try {
    port.post(messages);
  } catch (error) {
    // Nothing was sent. Other errors are bugs of a node in this thread, which may have read the
    // messages.
    if (!(error instanceof DOMException) || error.name !== "DataCloneError") throw error;
    if (messages.length > 1) {
      for (const message of messages) postOrFail(port, [message], receive);
      return;
    }
    const [message] = messages;
    if (message === undefined || !("call" in message)) return;
    const failure = new EngineError("INTERNAL", `the node could not be sent a call: ${error.message}`, {
      invariant: "calls can be sent",
    });
    receive({ kind: "failed", call: message.call, error: toWire(failure) });
  }
}
