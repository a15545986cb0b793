/**
 * A deferred response that is cheaper than a promise, which matters at 100,000 calls per second. It
 * has a single listener, which is called synchronously when the response is ready, and waiting
 * allocates nothing.
 */

export interface DeferredResponseListener {
  onResponse(response: unknown): void;
  onError(error: unknown): void;
}

/** Base class for objects that wait for a response. Subclasses call succeed() or fail() once. */
export abstract class DeferredResponse<Response> {
  #listener: DeferredResponseListener | undefined = undefined;
  #observer: DeferredResponseListener | undefined = undefined;
  #state: "waiting" | "succeeded" | "failed" = "waiting";
  #outcome: unknown = undefined;

  protected succeed(response: Response): void {
    if (this.#state !== "waiting") return;
    this.#state = "succeeded";
    this.#observer?.onResponse(response);
    if (this.#listener === undefined) this.#outcome = response;
    else this.#listener.onResponse(response);
  }

  protected fail(error: unknown): void {
    if (this.#state !== "waiting") return;
    this.#state = "failed";
    this.#observer?.onError(error);
    if (this.#listener === undefined) this.#outcome = error;
    else this.#listener.onError(error);
  }

  /** Sets the only listener, which is called now or later and must not throw. */
  listen(listener: DeferredResponseListener): void {
    this.#listener = listener;
    if (this.#state === "succeeded") listener.onResponse(this.#outcome);
    else if (this.#state === "failed") listener.onError(this.#outcome);
  }

  /** Sets an observer, which is called before the listener, or immediately if the response is ready. */
  observe(observer: DeferredResponseListener): void {
    this.#observer = observer;
    if (this.#state === "succeeded") observer.onResponse(this.#outcome);
    else if (this.#state === "failed") observer.onError(this.#outcome);
  }

  /** Returns a promise for the response. Use it instead of listen(), not in addition. */
  promise(): Promise<Response> {
    return new Promise((resolve, reject) => {
      this.listen({ onResponse: (response) => resolve(response as Response), onError: (error) => reject(error as Error) });
    });
  }
}
