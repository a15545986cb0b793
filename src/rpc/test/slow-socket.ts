/** An in-memory socket, for tests in which the timing of the peer's reads matters. */
import { Duplex } from "node:stream";

/** A connection whose peer accepts one write at a time, on the test's command. */
export class SlowSocket extends Duplex {
  /** The bytes that the peer has read. */
  taken: Buffer = Buffer.alloc(0);
  #take: (() => void) | undefined;

  /** Accepts the pending write. Returns false if there is none. */
  takeWrite(): boolean {
    const take = this.#take;
    this.#take = undefined;
    take?.();
    return take !== undefined;
  }

  setNoDelay(): this {
    return this;
  }

  override _read(): void {}

  override _write(chunk: Buffer, _encoding: string, done: () => void): void {
    this.#take = () => {
      this.taken = Buffer.concat([this.taken, chunk]);
      done();
    };
  }
}
