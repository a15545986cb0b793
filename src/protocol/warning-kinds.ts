/**
 * The phrases that identify the status warnings which the doctor acts on. Warnings are plain text, both in the public API and
 * between members, so the code that words one and the code that recognizes it share these. Older members send them too:
 * rewording one hides their warnings from the doctor during a rolling upgrade.
 */
export const WARNING_PHRASES = {
  backupFailing: "backup is failing",
  bucketFailing: "the discovery bucket is failing",
  failover: "the database has failed over while no replica ran",
  misplacedTable: "discovery's table is not in its own schema",
  noRedundancy: "no failure is tolerated",
  probation: "is on probation",
  recovery: "replaced the vanished cluster",
  slowStore: "the discovery store is slow",
  unsafeRegions: "two clusters can form",
  unsafeSetting: "a routine stop can lose the cluster",
} as const;

/** Returns the warnings of one kind. Each starts with its phrase, except that a probation warning first names the learner. */
export function warningsOfKind(warnings: readonly string[], kind: keyof typeof WARNING_PHRASES): string[] {
  const phrase = WARNING_PHRASES[kind];
  return warnings.filter((warning) => (kind === "probation" ? warning.includes(phrase) : warning.startsWith(phrase)));
}
