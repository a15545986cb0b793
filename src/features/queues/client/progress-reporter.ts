/** Sends the progress of one run, with at most one write in flight. Values that are superseded meanwhile are never sent. */

export class ProgressReporter {
  /** Resolves once nothing is left to send. Never rejects. */
  flushed: Promise<void> = Promise.resolve();
  readonly #send: (value: Uint8Array) => Promise<void>;
  #next: { value: Uint8Array; readonly sent: Promise<void> } | undefined;

  constructor(send: (value: Uint8Array) => Promise<void>) {
    this.#send = send;
  }

  /** The promise may be ignored, even if it rejects. */
  report(value: Uint8Array): Promise<void> {
    if (this.#next === undefined) {
      const sent = this.flushed.then(() => {
        const latest = this.#next!.value;
        this.#next = undefined;
        return this.#send(latest);
      });
      this.#next = { value, sent };
      this.flushed = sent.catch(() => {});
    }
    this.#next.value = value;
    return this.#next.sent;
  }
}
