/** Handles calls whose optional options precede a callback. */

/** The trailing arguments of a call whose options are optional. */
export type CallbackLast<Options, Callback> = readonly [Callback] | readonly [Options | undefined, Callback];

/** If an argument follows the callback, the callback replaces the options, so that checkOptions() rejects it. */
export function withOptions<Options, Callback>(rest: CallbackLast<Options, Callback>): readonly [Partial<Options>, Callback] {
  if (rest.length === 1) return [{}, rest[0]];
  const [options = {}, callback] = rest;
  return [(rest.length > 2 ? callback : options) as Partial<Options>, callback];
}
