/**
 * Simulates the boundary between the application thread and the node thread, in virtual time.
 * Messages are briefly delayed, arrive in order, and can arrive together. The process may be paused
 * in the meantime.
 */
import type { FromNode, NodePort, ToNode } from "../../protocol/messages.ts";
import type { SimProcess } from "./sim-process.ts";
import type { SimRandom } from "./sim-random.ts";

/** Short, but long enough for messages to arrive together and for the process to be paused in between. */
const SIM_THREAD_DELAY_MS_MAX = 0.1;

/** Wraps a port to delay its messages in both directions. All pending messages arrive together. */
export function delayPort(port: NodePort, process: SimProcess, random: SimRandom): NodePort {
  const delayed = <T>(deliver: (messages: readonly T[]) => void): ((messages: readonly T[]) => void) => {
    let pending: T[] = [];
    return (messages) => {
      const isFirst = pending.length === 0;
      pending.push(...messages);
      if (!isFirst) return;
      process.deliverAfter(random.fraction() * SIM_THREAD_DELAY_MS_MAX, () => {
        const arrived = pending;
        pending = [];
        deliver(arrived);
      });
    };
  };
  const toNode = delayed<ToNode>((messages) => port.post(messages));
  return {
    post: toNode,
    onMessages: (receive) => port.onMessages(delayed<FromNode>(receive)),
    onExit: (listener) => port.onExit((reason) => process.deliverAfter(SIM_THREAD_DELAY_MS_MAX, () => listener(reason))),
    ref: () => port.ref(),
    unref: () => port.unref(),
    terminate: () => port.terminate(),
  };
}
