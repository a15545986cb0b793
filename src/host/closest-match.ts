/** Suggests what a mistyped name was meant to be. */

/**
 * Returns the only known name that starts with `input`, or else the one with the smallest edit
 * distance. Returns undefined if none is close.
 */
export function closestMatch(
  input: string,
  known: readonly string[],
  maxDistance: number = Math.max(2, Math.floor(input.length / 3)),
): string | undefined {
  const prefixMatches = known.filter((name) => input !== "" && name.startsWith(`${input}-`));
  if (prefixMatches.length === 1) return prefixMatches[0];
  let best: string | undefined;
  let bestDistance = maxDistance + 1;
  for (const name of known) {
    const distance = editDistance(input, name);
    if (distance < bestDistance) {
      bestDistance = distance;
      best = name;
    }
  }
  return best;
}

function editDistance(left: string, right: string): number {
  let row = Array.from({ length: right.length + 1 }, (_, i) => i);
  for (let i = 1; i <= left.length; i += 1) {
    const next = [i];
    for (let j = 1; j <= right.length; j += 1) {
      const substitution = (row[j - 1] ?? 0) + (left[i - 1] === right[j - 1] ? 0 : 1);
      next.push(Math.min(substitution, (row[j] ?? 0) + 1, (next[j - 1] ?? 0) + 1));
    }
    row = next;
  }
  return row[right.length] ?? 0;
}
