/**
 * The entry point of a node's own thread. It connects the node with the real clock, the disk's
 * thread and the links, and with the threads that call it.
 */
import { parentPort, workerData, type MessagePort } from "node:worker_threads";
import { asEngineError, toWire } from "../../errors.ts";
import { Attachments, type AttachmentPort } from "./attachments.ts";
import { Mailbox, MAILBOX_FILLED, writeReceiver } from "./mailbox.ts";
import type { FromNode, ToNode } from "../context/boundary.ts";
import { bytesOfAnswer } from "../context/call-table.ts";
import type { NodeOptions } from "../context/node-options.ts";
import { Node } from "../node.ts";
import { createEnvironment } from "../real-environment.ts";
import { checkThreadVersion } from "../../thread-files.ts";

/** The data with which the thread is started. */
export interface WorkerStart {
  /** This is the version of the package that starts the thread. */
  readonly version: string;
  readonly options: NodeOptions;
  readonly diskWorkerUrl: string;
  /** The memory of the mailboxes between this thread and the one that starts it. */
  readonly mailboxes: { readonly writes: SharedArrayBuffer; readonly answers: SharedArrayBuffer };
}

/**
 * Attaches one more thread, which is behind this port. All other messages to this thread are calls.
 */
export interface AttachOrder {
  readonly attach: MessagePort;
}

const port = parentPort;
if (port !== null) {
  const { version, options, diskWorkerUrl, mailboxes } = workerData as WorkerStart;
  // The mailboxes are used only after the version was checked. Another version may have none.
  let answers: Mailbox | undefined;
  let node: Node | undefined;
  const attachments = new Attachments({
    first: portTo(port, (messages) => answers?.putAnswer(messages) === true),
    receive: (messages) => node?.receive(messages),
  });
  const deliver = (messages: readonly FromNode[]): void => {
    attachments.deliver(messages);
    if (messages.some(({ kind }) => kind === "closed")) port.close();
  };
  const open = async (): Promise<Node> => {
    checkThreadVersion(version);
    return Node.open(createEnvironment(options, { thread: "worker", diskWorkerUrl }), options, deliver);
  };
  open().then(
    (opened) => {
      node = opened;
      answers = new Mailbox(mailboxes.answers);
      const receiveWrite = writeReceiver(opened, new Mailbox(mailboxes.writes));
      port.on("message", (message: readonly ToNode[] | AttachOrder | typeof MAILBOX_FILLED) => {
        if (message === MAILBOX_FILLED) receiveWrite();
        else if ("attach" in message) attach(attachments, message.attach);
        else opened.receive(message);
      });
      // The end of this thread frees the directory, also after a crash. Other threads must not go on reading the shared memory.
      process.once("exit", () => opened.kill());
    },
    (error: unknown) => deliver([{ kind: "openFailed", error: toWire(asEngineError(error)) }, { kind: "closed" }]),
  );
}

function attach(attachments: Attachments, attached: MessagePort): void {
  const attachment = attachments.attach(portTo(attached));
  attached.on("message", (messages: readonly ToNode[]) => attachment?.receive(messages));
  // The other thread has ended, for whatever reason.
  attached.once("close", () => attachment?.detach());
}

/** `putInMailbox` returns true if a mailbox to that thread has taken the messages. */
function portTo(to: MessagePort, putInMailbox?: (messages: readonly FromNode[]) => boolean): AttachmentPort {
  return {
    post: (messages, own, takers) => {
      if (putInMailbox?.(messages) === true) return to.postMessage(MAILBOX_FILLED, []);
      const transfer = new Set<ArrayBuffer>();
      for (const message of messages) {
        const bytes = bytesOfAnswer(message);
        // A buffer may leave this thread only if it belongs to the message. The buffers of watches
        // do, even if several messages are views of one.
        const isOwn = bytes !== undefined && bytes.byteLength > 0 && (bytes.byteOffset === 0 || message.kind === "watched");
        if (!isOwn || !(bytes.buffer instanceof ArrayBuffer)) continue;
        const taker = takers.get(bytes.buffer);
        if (taker === undefined || taker === own) transfer.add(bytes.buffer);
      }
      to.postMessage(messages, [...transfer]);
    },
    close: () => to.close(),
  };
}
