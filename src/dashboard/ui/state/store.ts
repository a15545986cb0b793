/** State that several components share. */
import { useLayoutEffect, useState } from "preact/hooks";

export class Store<T> {
  value: T;
  readonly #listeners = new Set<() => void>();

  constructor(value: T) {
    this.value = value;
  }

  set(value: T): void {
    if (value === this.value) return;
    this.value = value;
    for (const listener of this.#listeners) listener();
  }

  /** A hook that returns the value, and renders the component again when it changes. */
  use(): T {
    const [, setSeen] = useState(this.value);
    useLayoutEffect(() => {
      const listener = () => setSeen(this.value);
      this.#listeners.add(listener);
      listener();
      return () => void this.#listeners.delete(listener);
    }, [this]);
    return this.value;
  }
}
