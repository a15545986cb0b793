/** Finds the settings of a hosting platform under which a routine stop loses the cluster. */
import { describeMissingNetwork, type HostingPlatform } from "../../host/hosting-platform.ts";
import { createWarning, type StatusWarning } from "../../protocol/warning-codes.ts";
import type { Spell } from "../../errors.ts";

/** A replica needs a few round trips to its peer and to the bucket to leave or seal. A shorter grace period gets a warning. */
const DISCOVERY_GRACE_MS_MIN = 3_000;

/** Returns a warning for each. A volume outlives the replica, so its next start continues the cluster. */
export function findUnsafeSettings(
  platform: HostingPlatform,
  { hasBackup, hasVolume }: { readonly hasBackup: boolean; readonly hasVolume: boolean },
  spell: Spell,
): readonly StatusWarning[] {
  const { name, graceMs, network } = platform;
  const warnings = network === "none" ? [describeMissingNetwork(platform)] : [];
  // Only Railway has so short a grace period.
  if (!hasVolume && graceMs < DISCOVERY_GRACE_MS_MIN)
    warnings.push(
      `${name} kills a replica ${graceMs / 1_000} s after SIGTERM, before it can hand over its vote or seal the backup. ` +
        `Set the service variable RAILWAY_DEPLOYMENT_DRAINING_SECONDS to 30`,
    );
  if (!hasVolume && !hasBackup)
    warnings.push(
      `${name} discards this replica's disk, so the data ends with the last replica. ` +
        `Set ${spell("backup")} (D_ENGINE_BACKUP_URL), or put ${spell("dataDir")} on a volume`,
    );
  return warnings.map((warning) => createWarning("unsafeSetting", `: ${warning}`));
}
