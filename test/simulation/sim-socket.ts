/** Unix sockets between simulated threads, with as much of `net.Socket` as sharing uses. */
import { EventEmitter } from "node:events";
import { existsSync, rmSync, writeFileSync } from "node:fs";
import type { Socket } from "node:net";
import type { SimProcess } from "../../src/testing/simulated/sim-process.ts";

const LATENCY_MS = 0.05;

class SimSocket extends EventEmitter {
  destroyed = false;
  peer: SimSocket | undefined;
  readonly writableLength = 0;
  readonly #thread: SimProcess;

  constructor(thread: SimProcess) {
    super();
    this.#thread = thread;
    thread.onKill(() => this.destroy());
  }

  get writable(): boolean {
    return !this.destroyed;
  }

  write(bytes: Uint8Array, onWritten?: () => void): void {
    const [peer, chunk] = [this.peer!, Buffer.from(bytes)];
    // EPIPE
    if (peer.destroyed) return this.destroy();
    peer.#thread.deliverAfter(LATENCY_MS, () => peer.destroyed || peer.emit("data", chunk));
    if (onWritten !== undefined) this.#thread.deliverAfter(0, onWritten);
  }

  destroy(): void {
    if (this.destroyed) return;
    this.destroyed = true;
    this.#thread.deliverAfter(0, () => this.emit("close"));
    const { peer } = this;
    if (peer !== undefined) peer.#thread.deliverAfter(2 * LATENCY_MS, () => peer.destroy());
  }

  destroySoon(): void {
    this.destroy();
  }

  cork(): void {}
  uncork(): void {}
  unref(): void {}
}

/** A listener also creates its real file, for which an exiting process looks. A killed one leaves it behind. */
export class SimSockets {
  readonly #listeners = new Map<string, { readonly thread: SimProcess; onConnection(socket: Socket): void }>();

  listen(thread: SimProcess, file: string, onConnection: (socket: Socket) => void): { close(): void } {
    this.#listeners.set(file, { thread, onConnection });
    writeFileSync(file, "");
    return { close: () => rmSync(file, { force: true }) };
  }

  isListening(file: string): boolean {
    return existsSync(file) && this.#listeners.get(file)!.thread.alive;
  }

  connect(thread: SimProcess, file: string, onConnected: () => void): Socket {
    const socket = new SimSocket(thread);
    if (this.isListening(file)) {
      const listener = this.#listeners.get(file)!;
      const accepted = (socket.peer = new SimSocket(listener.thread));
      accepted.peer = socket;
      listener.thread.deliverAfter(0, () => listener.onConnection(accepted as unknown as Socket));
      thread.deliverAfter(LATENCY_MS, () => socket.destroyed || onConnected());
    } else socket.destroy();
    return socket as unknown as Socket;
  }
}
