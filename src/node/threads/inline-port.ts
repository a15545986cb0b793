/**
 * Runs a node on the caller's own thread, for tests, simulation and bundles. The boundary is then
 * just two function calls.
 */
import type { FromNode, NodePort, ToNode } from "../../protocol/messages.ts";
import type { Environment } from "../context/environment.ts";
import type { NodeOptions } from "../context/node-options.ts";
import { Node } from "../node.ts";

/** Rejects with the same errors as Engine.open. */
export async function openInlineNode(environment: Environment, options: NodeOptions): Promise<NodePort> {
  let receive: ((messages: readonly FromNode[]) => void) | undefined;
  let onExit: ((reason: string | undefined) => void) | undefined;
  let buffered: FromNode[] = [];
  const deliver = (messages: readonly FromNode[]): void => {
    if (receive === undefined) buffered.push(...messages);
    else receive(messages);
    if (messages.some(({ kind }) => kind === "closed")) onExit?.(undefined);
  };
  const node = await Node.open(environment, options, deliver);
  return {
    post: (messages: readonly ToNode[]) => node.receive(messages),
    onMessages: (callback) => {
      receive = callback;
      const messages = buffered;
      buffered = [];
      if (messages.length > 0) callback(messages);
    },
    onExit: (callback) => {
      onExit = callback;
    },
    ref: () => {},
    unref: () => {},
    terminate: () => {
      node.kill();
      return Promise.resolve();
    },
  };
}
