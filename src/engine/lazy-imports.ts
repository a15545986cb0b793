/** What an open engine loads on first use. It is kept out of the engine's large chunk, like features/lazy-modules.ts. */

export const loadReadBackup = (): Promise<typeof import("../backup/read-backup.ts")> => import("../backup/read-backup.ts");

let metrics: Promise<typeof import("../features/metrics.ts")> | undefined;

export function loadFeatureMetrics(): NonNullable<typeof metrics> {
  return (metrics ??= import("../features/metrics.ts"));
}
