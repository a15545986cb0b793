/**
 * Startup and shutdown for clients of an in-process node: waits for the node to open, closes it
 * within a time limit, and reports an unexpected exit of its thread.
 */
import { EngineError, fromWire } from "../../errors.ts";
import type { FromNode, NodePort, ToNode } from "../../node/context/boundary.ts";
import type { EngineContext } from "../calls/call-context.ts";
import { Certificates } from "../certificates/certificates.ts";
import { linkTls, type LinkCertificate } from "../certificates/link-certificate.ts";
import type { EngineSettings } from "../options/engine-options.ts";
import type { EngineStatus } from "../cluster/state-and-members.ts";

/** Portion of closeTimeoutMs reserved for terminating a thread that does not exit on its own. */
const TERMINATE_MS_MAX = 250;
/** Time allowed for flushing the audit log. */
const AUDIT_MS_MAX = 1_000;

/** The message that a node sends once it is open. */
export type Opened = FromNode & { readonly kind: "opened" };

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
          new EngineError("INTERNAL", `the node's thread ended while it was opening: ${reason ?? "without a reason"}`, {
            invariant: "a node's thread outlives its opening",
          }),
        );
    });
  });
}

export interface EngineEndOptions {
  readonly port: NodePort;
  readonly context: EngineContext;
  readonly status: EngineStatus;
  /** Rejects new work. In-flight calls are still sent. */
  beginClosing?(): void;
  /** Closes watches and everything else that is not a call. */
  endStreams(error: EngineError): void;
}

/** Closes a client and its node. */
export class EngineEnd {
  readonly #options: EngineEndOptions;
  #closing: Promise<void> | undefined;
  #onClosed: (() => void) | undefined;
  #gone = false;
  readonly certificates: Certificates;

  constructor(options: EngineEndOptions) {
    this.#options = options;
    const { name, memberId: member, clusterId: cluster, durable, listening } = options.status.node;
    const { context, status } = options;
    const tell = (message: ToNode): void => context.calls.tell(message);
    const { linkCertificate, peerAdmission = "members" } = context.settings;
    this.certificates = new Certificates({ clock: context.clock, peerAdmission, tell, log: (...said) => status.log(...said) });
    if (linkCertificate !== undefined) {
      let shown = linkCertificate;
      const show = (renewed: Partial<LinkCertificate>): void => {
        shown = { ...shown, ...renewed };
        tell({ kind: "renewLinks", tls: linkTls(shown) });
      };
      const { source, current, client } = linkCertificate;
      this.certificates.add({ use: "members", source, current, onRenewed: (renewed) => show({ current: renewed }) });
      if (client !== undefined)
        this.certificates.add({
          use: "members",
          ...client,
          onRenewed: (renewed) => show({ client: { ...client, current: renewed } }),
        });
    }
    this.certificates.setAuthEnabled(status.node.isAuthEnabled === true);
    status.log("info", "opened", { name, member, cluster, durable, ...(listening === undefined ? {} : { listening }) });
  }

  get isClosing(): boolean {
    return this.#closing !== undefined;
  }

  /** Called when the node reports that it has closed. */
  onClosed(): void {
    if (this.#closing === undefined) {
      // Another thread closed the engine that this one is attached to.
      this.#gone = true;
      this.close().catch(() => {}); // close() does not reject.
    } else this.#onClosed?.();
  }

  /** Called when the node's thread has exited. */
  onGone(reason: string | undefined): void {
    const { context, status, endStreams } = this.#options;
    this.#gone = true;
    context.ended = true;
    this.certificates.end();
    this.#onClosed?.();
    if (this.#closing !== undefined) return;
    const error = new EngineError("INTERNAL", `the node's thread ended: ${reason ?? "without a reason"}`, {
      invariant: "a node's thread ends when it is closed",
    });
    status.log("error", "the node's thread ended", { reason: reason ?? "" });
    status.fail(error);
    context.calls.end(
      (mayHaveApplied) => new EngineError("UNAVAILABLE", error.message, { reason: "failed" }, { mayHaveApplied, cause: error }),
    );
    endStreams(new EngineError("CLOSED", error.message, {}, { cause: error }));
  }

  /** Settles within closeTimeoutMs, whatever the node does. `spentMs` of that has already elapsed. */
  close(spentMs = 0): Promise<void> {
    this.#closing ??= this.#close(spentMs);
    return this.#closing;
  }

  async #close(spentMs: number): Promise<void> {
    const { port, context, status, endStreams } = this.#options;
    const { calls, clock, settings } = context;
    context.ended = true;
    this.certificates.end();
    // This tick's calls must be sent before the close message.
    calls.flush();
    calls.refuse(new EngineError("CLOSED", "the engine is closed", {}));
    this.#options.beginClosing?.();
    port.ref();
    const closeTimeoutMs = Math.max(settings.closeTimeoutMs / 2, settings.closeTimeoutMs - spentMs);
    const closeBy = clock.now() + closeTimeoutMs;
    const waitMs = closeTimeoutMs - Math.min(TERMINATE_MS_MAX, closeTimeoutMs / 4);
    if (!this.#gone) {
      await new Promise<void>((resolve) => {
        const timer = clock.setTimer(waitMs, resolve);
        this.#onClosed = () => {
          timer.cancel();
          resolve();
        };
        port.post([{ kind: "close", timeoutMs: waitMs }]);
      });
    }
    calls.end(
      (mayHaveApplied) =>
        new EngineError(
          "CLOSED",
          mayHaveApplied ? "closed while the write was under way: it may have been applied" : "the engine is closed",
          {},
          { mayHaveApplied },
        ),
    );
    endStreams(new EngineError("CLOSED", "the engine is closed", {}));
    status.end();
    // If the disk hangs in the kernel, so does the thread waiting on it, and terminate() never
    // settles.
    const terminated = port.terminate();
    await new Promise<void>((resolve) => {
      const timer = clock.setTimer(Math.max(0, closeBy - clock.now()), resolve);
      const end = (): void => {
        timer.cancel();
        resolve();
      };
      terminated.then(end, end);
    });
    if (context.audit !== undefined) await context.audit.close(Math.min(AUDIT_MS_MAX, Math.max(0, closeBy - clock.now())));
    status.log("info", "closed", {});
  }
}
