/**
 * The *tail* of a backup (docs/formats.md): while the backup is synchronous, the leader stores its entries there before it
 * commits them. Unlike increments, these objects may have entries that a later leader has replaced.
 */

/** A range of one leader's log. The backup had all earlier entries of that log when the range was stored. */
export interface TailSegment {
  readonly term: number;
  /** The index of the leader's first own entry. Its log up to there has every entry that was committed earlier (Raft 5.4). */
  readonly termStartIndex: number;
  readonly first: number;
  readonly last: number;
}

/** The entries of a segment that belong to the final log. */
export interface TailRange {
  readonly name: string;
  readonly first: number;
  readonly last: number;
}

const TAIL_NAME = /^[0-9a-f]{16}\/tail\/(?:start|(\d{1,16})_(\d{1,16})_(\d{1,16})-(\d{1,16}))$/;

export function tailPrefix(clusterId: string): string {
  return `${clusterId}/tail/`;
}

/** This empty object precedes the cluster's claim. Without it, a successor would take a wrong bucket for one without writes. */
export function tailMarkerName(clusterId: string): string {
  return `${tailPrefix(clusterId)}start`;
}

export function tailSegmentName(clusterId: string, { term, termStartIndex, first, last }: TailSegment): string {
  return `${tailPrefix(clusterId)}${term}_${termStartIndex}_${first}-${last}`;
}

export function isTailName(name: string): boolean {
  return TAIL_NAME.test(name);
}

/**
 * Returns whether a chain through `index` makes an object of the tail unnecessary. The segment with that very entry stays: it
 * cuts off what deposed leaders have stored, and it exposes a chain that has lost its end.
 */
export function isSupersededTail(name: string, index: number): boolean {
  return isTailName(name) && parseSegment(name).every(({ last }) => last < index);
}

/**
 * Returns the ranges that follow `afterIndex` in the most up-to-date log, in order. That log has every committed entry. Returns
 * undefined if objects are missing.
 */
export function planTail(names: readonly string[], afterIndex: number): readonly TailRange[] | undefined {
  const segments = names.flatMap(parseSegment);
  // A leader that has not stored its log up to its own first entry has committed nothing, and must not truncate an earlier one's.
  const completeTerms = new Set(segments.filter(({ termStartIndex, last }) => last >= termStartIndex).map(({ term }) => term));
  const log: TailRange[] = [];
  const ordered = segments.sort((a, b) => a.term - b.term || a.first - b.first || a.last - b.last);
  let end = { term: 0, last: 0 };
  for (const { name, term, first, last } of ordered) {
    // A leader that is left alone for a second time may store the same entries again, in a longer segment.
    if (!completeTerms.has(term) || (term === end.term && last <= end.last)) continue;
    end = { term, last };
    while ((log.at(-1)?.first ?? 0) >= first) log.pop();
    const previous = log.pop();
    if (previous !== undefined) log.push({ ...previous, last: Math.min(previous.last, first - 1) });
    log.push({ name, first, last });
  }
  const ranges = log.filter(({ last }) => last > afterIndex);
  return ranges.every(({ first }, at) => first <= (ranges[at - 1]?.last ?? afterIndex) + 1) ? ranges : undefined;
}

function parseSegment(name: string): (TailSegment & { readonly name: string })[] {
  const [, term, termStartIndex, first, last] = (TAIL_NAME.exec(name) ?? []).map(Number);
  return term === undefined || Number.isNaN(term)
    ? []
    : [{ name, term, termStartIndex: termStartIndex!, first: first!, last: last! }];
}
