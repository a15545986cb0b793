/** Waits for an in-process node to open, and connects a client to it. */
import { EngineError, fromWire } from "../../errors.ts";
import type { FromNode, NodePort, Opened } from "../../node/context/boundary.ts";
import type { EngineSettings } from "../options/engine-options.ts";

/** Receives a node's messages on behalf of a client. */
export interface Front {
  receive(message: FromNode): void;
  onGone(reason: string | undefined): void;
}

/**
 * Waits for the node to open, then creates its client. `log` receives the startup messages. Rejects
 * like Engine.open.
 */
export function openFront<T extends Front>(
  port: NodePort,
  create: (opened: Opened) => T,
  log?: EngineSettings["log"],
): Promise<T> {
  return new Promise((resolve, reject) => {
    let front: T | undefined;
    let failed = false;
    port.onMessages((messages) => {
      for (const message of messages) {
        if (front !== undefined) front.receive(message);
        else if (message.kind === "opened") {
          front = create(message);
          resolve(front);
        } else if (message.kind === "log") {
          const { level, message: text, fields } = message;
          try {
            log?.({ level, message: text, fields });
          } catch {
            // A logger that throws must not stop the engine.
          }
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
    port.onGone((reason) => {
      if (front !== undefined) front.onGone(reason);
      else if (!failed)
        reject(
          new EngineError("INTERNAL", `node thread exited during startup: ${reason ?? "unknown reason"}`, {
            invariant: "node thread does not exit during startup",
          }),
        );
    });
  });
}
