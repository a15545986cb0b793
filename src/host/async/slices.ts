/** Splits a long loop on the application's thread into slices, between which the event loop runs. */
import type { Clock } from "../time/clock.ts";

const SLICE_MS_MAX = 3;
/** Also ends a slice in virtual time, which stands still while code runs. */
const SLICE_ITEMS_MAX = 1_000;

/** Visits the items in order, and awaits each promise that `visit` returns. A short loop does not yield. */
export async function forEachInSlices<T>(
  clock: Clock,
  items: Iterable<T>,
  visit: (item: T) => Promise<void> | void,
): Promise<void> {
  let endsAt = clock.now() + SLICE_MS_MAX;
  let count = 0;
  for (const item of items) {
    if (++count > SLICE_ITEMS_MAX || clock.now() >= endsAt) {
      await new Promise<void>((resolve) => clock.defer(resolve));
      endsAt = clock.now() + SLICE_MS_MAX;
      count = 1;
    }
    const visiting = visit(item);
    if (visiting !== undefined) await visiting;
  }
}
