/** Lets a campaign run a test file with fresh seeds. */

/** Returns the seeds in D_ENGINE_SEEDS, a range such as 1-1000, or undefined. */
export function requestedSeeds(): readonly number[] | undefined {
  // oxlint-disable-next-line no-restricted-globals, node/no-process-env -- only tests call this
  const [first, last = first] = process.env["D_ENGINE_SEEDS"]?.split("-").map(Number) ?? [];
  return first === undefined ? undefined : Array.from({ length: last! - first + 1 }, (_, at) => first + at);
}
