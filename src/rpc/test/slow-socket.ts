/** An in-memory socket, for tests in which the timing of the peer's reads matters. */
import { Duplex } from "node:stream";

/** A connection whose peer accepts one write at a time, on the test's command. */
export class SlowSocket extends Duplex {
  /** The bytes that the peer has read. */
  received: Buffer = Buffer.alloc(0);
  #completeWrite: (() => void) | undefined;

  /** Accepts the pending write. Returns false if there is none. */
  acceptWrite(): boolean {
    const completeWrite = this.#completeWrite;
    this.#completeWrite = undefined;
    completeWrite?.();
    return completeWrite !== undefined;
  }

  setNoDelay(): this {
    return this;
  }

  override _read(): void {}

  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    this.#completeWrite = () => {
      this.received = Buffer.concat([this.received, chunk]);
      done();
    };
  }
}
