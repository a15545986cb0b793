/**
 * Entry point of the node's thread. Connects the node to the real clock, the disk thread, its peers
 * and its callers' threads.
 */
import { parentPort, workerData, type MessagePort, type Worker } from "node:worker_threads";
import { closeParentPort } from "../../host/node-runtime.ts";
import { flushCompileCache } from "../../host/threads/node-compile-cache.ts";
import type { StandbyThread } from "../../host/threads/node-standby-thread.ts";
import { preloadDiskThread } from "../../storage/thread/disk-thread.ts";
import { asEngineError, toWire } from "../../errors.ts";
import { Attachments, type AttachmentPort } from "./attachments.ts";
import { ProcessListener, type ProcessListenerOptions } from "./process-listener.ts";
import { Mailbox, MAILBOX_FILLED, type Posted } from "./mailbox.ts";
import type { FromNode, ToNode } from "../../protocol/messages.ts";
import { getResponseBytes } from "../../protocol/call-table.ts";
import type { NodeOptions } from "../context/node-options.ts";
import { Node } from "../node.ts";
import { createThreadEnvironment } from "../real-environment.ts";
import { checkThreadVersion } from "../../thread-files.ts";
import { preloadBuiltins } from "../../host/node-builtins.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";

export interface WorkerStart {
  /** Version of the package that starts the thread. */
  readonly version: string;
  readonly options: NodeOptions;
  readonly diskWorkerUrl: string;
  /** Set if other processes may attach. */
  readonly listener: ProcessListenerOptions | undefined;
  /** Shared memory for the mailboxes between this thread and its parent. */
  readonly mailboxes: { readonly calls: SharedArrayBuffer; readonly responses: SharedArrayBuffer };
  /** A shared word, for NodePort.hasStopped(). */
  readonly hasStopped: Int32Array;
}

/** The startup data of a standby thread, whose first message is a WorkerStart. */
export interface StandbyStart {
  readonly version: string;
  /** Distinguishes it from a WorkerStart. */
  readonly options: undefined;
  /** Undefined if the node will have no disk. */
  readonly diskWorkerUrl: string | undefined;
  /** Added by the launcher in thread-port.ts. */
  readonly diskThread?: Worker;
}

/** Attaches the thread at the other end of this port. */
export interface AttachRequest {
  readonly attach: MessagePort;
}

/** See NodePort.acceptProcesses() and callRoll(). All other messages to this thread are calls. */
export interface ListenerRequest {
  readonly processes: "accept" | "callRoll";
}

if (parentPort !== null) {
  flushCompileCache();
  const port = parentPort;
  const data = workerData as WorkerStart | StandbyStart;
  if (data.options !== undefined) runNode(port, data);
  else {
    const disk = data.diskWorkerUrl === undefined ? undefined : preloadDiskThread(new URL(data.diskWorkerUrl), data.diskThread);
    port.once("message", (start: WorkerStart) => runNode(port, start, disk));
  }
}

function runNode(port: MessagePort, start: WorkerStart, standbyDisk?: StandbyThread): void {
  const { version, options, diskWorkerUrl, listener, mailboxes, hasStopped } = start;
  // The mailboxes are used only after the version check, because another version may not have them.
  let responses: Mailbox<FromNode> | undefined;
  let node: Node | undefined;
  const attachments = new Attachments({
    hostPort: createAttachmentPort(port, (messages) => responses?.post(port, messages) === true),
    receive: (messages) => node?.receive(messages),
  });
  /** "opened" waits for the listener, so that other processes can attach as soon as Engine.open has resolved. */
  let opening: readonly FromNode[] = [];
  const deliver = (messages: readonly FromNode[]): void => {
    if (node === undefined && messages[0]?.kind === "opened") {
      opening = messages;
      return;
    }
    attachments.deliver(messages);
    if (!messages.some(({ kind }) => kind === "closed")) return;
    Atomics.store(hasStopped, 0, 1);
    closeParentPort(port);
  };
  const open = async (): Promise<Node> => {
    checkThreadVersion(version);
    return Node.open(createThreadEnvironment(options, diskWorkerUrl, standbyDisk), options, deliver);
  };
  open().then(
    (opened) => {
      node = opened;
      responses = new Mailbox(mailboxes.responses);
      const calls = new Mailbox<ToNode>(mailboxes.calls);
      const notifyHost = (message: FromNode): void => port.postMessage([message], []);
      const processes = listener && new ProcessListener(listener, { attachments, revision: () => opened.revision, notifyHost });
      deliver(opening);
      port.on("message", (message: Posted<ToNode> | AttachRequest | ListenerRequest) => {
        if (message === MAILBOX_FILLED || message instanceof ArrayBuffer) opened.receive(calls.receive(message));
        else if ("attach" in message) attach(attachments, message.attach);
        else if ("processes" in message) {
          if (message.processes === "accept") processes?.accept();
          else void processes?.callRoll(createNodeClock());
        } else {
          if (message.at(-1)?.kind === "close") processes?.close();
          opened.receive(message);
        }
      });
      // This thread's exit releases the directory, even after a crash, so other threads must stop
      // reading the shared memory.
      process.once("exit", () => opened.kill());
    },
    (error: unknown) => deliver([{ kind: "openFailed", error: toWire(asEngineError(error)) }, { kind: "closed" }]),
  );
  // The disk thread is locking the directory meanwhile.
  preloadBuiltins(options.peer?.tls !== undefined);
}

function attach(attachments: Attachments, attachedPort: MessagePort): void {
  const attachment = attachments.attach(createAttachmentPort(attachedPort));
  attachedPort.on("message", (messages: readonly ToNode[]) => attachment?.receive(messages));
  // The other thread has exited, for whatever reason.
  attachedPort.once("close", () => attachment?.detach());
}

/** `tryPacked` returns true if it has posted the messages. */
function createAttachmentPort(to: MessagePort, tryPacked?: (messages: readonly FromNode[]) => boolean): AttachmentPort {
  return {
    post: (messages, thread, transferTo) => {
      if (tryPacked?.(messages) === true) return;
      const transfer = new Set<ArrayBuffer>();
      for (const message of messages) {
        const bytes = getResponseBytes(message);
        // Transfer a buffer only if the message owns it. Watch buffers qualify even when several
        // messages are views of one.
        const ownsBuffer =
          bytes !== undefined && bytes.byteLength > 0 && (bytes.byteOffset === 0 || message.kind === "watchUpdate");
        if (!ownsBuffer || !(bytes.buffer instanceof ArrayBuffer)) continue;
        const recipient = transferTo.get(bytes.buffer);
        if (recipient === undefined || recipient === thread) transfer.add(bytes.buffer);
      }
      to.postMessage(messages, [...transfer]);
    },
    close: () => to.close(),
  };
}
