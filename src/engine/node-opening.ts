/** Waits for an in-process node to open, and connects a client to it. */
import { EngineError, fromWire } from "../errors.ts";
import type { FromNode, NodePort, Opened } from "../protocol/messages.ts";
import type { EngineSettings } from "./options/resolve-options.ts";
import { logOrWarn } from "./urgent-log.ts";

/** Receives a node's messages on behalf of a client. */
export interface NodeListener {
  receive(message: FromNode): void;
  onExit(reason: string | undefined): void;
}

/**
 * Waits for the node to open, then creates its client. `log` receives the startup messages. Rejects
 * like Engine.open.
 */
export function openNodeClient<T extends NodeListener>(
  port: NodePort,
  create: (opened: Opened) => T,
  log?: EngineSettings["log"],
): Promise<T> {
  return new Promise((resolve, reject) => {
    let client: T | undefined;
    let failed = false;
    port.onMessages((messages) => {
      for (const message of messages) {
        if (client !== undefined) client.receive(message);
        else if (message.kind === "opened") {
          client = create(message);
          resolve(client);
        } else if (message.kind === "log") {
          const { level, message: text, fields } = message;
          logOrWarn(log, { level, message: text, fields }, message.isUrgent && text);
        } else if (message.kind === "openFailed") {
          failed = true;
          const error = fromWire(message.error);
          port.terminate().then(
            () => reject(error),
            () => reject(error),
          );
        }
      }
    });
    port.onExit((reason) => {
      if (client !== undefined) client.onExit(reason);
      else if (!failed)
        reject(
          new EngineError("INTERNAL", `node thread exited during startup: ${reason ?? "unknown reason"}`, {
            invariant: "node thread does not exit during startup",
          }),
        );
    });
  });
}
