/**
 * Handles a member with a corrupt data directory. It must not vote, because it may have lost
 * entries or a vote that others rely on. By default it does not start. With `ifWiped: "replace"`:
 *
 *   1. It asks to join as a new member of the same name (join-requests.ts), and leaves its files alone.
 *   2. A quorum of the other members commits the configuration that admits it. That quorum has
 *      every acknowledged write, so the corrupt files are no longer needed.
 *   3. It moves those files to a subdirectory, and receives the data from the leader.
 *
 * If the others have no quorum, the member stays at step 1, and an operator can still repair the files.
 */
import { HOT_COPY_ADVICE } from "../../../storage/storage-errors.ts";
import { EngineError, spellerOf, type Spell } from "../../../errors.ts";
import type { Environment } from "../../context/environment.ts";
import type { Identity } from "../../context/node-context.ts";
import type { NodeOptions } from "../../context/node-options.ts";
import { checkIdentity, decodeIdentity, joiningIdentity } from "./identity.ts";
import { RESTORED_LOG, toAdvertised } from "./member-recovery.ts";

export type Corruption = EngineError<"CORRUPT">;

/** Returns whether the options allow replacing a member that failed to open with this error. */
export function isReplaceable(error: unknown, { replacesLostDisk, peer }: NodeOptions): error is Corruption {
  return EngineError.is(error, "CORRUPT") && replacesLostDisk && peer !== undefined;
}

/**
 * Returns the identity of the replacement, which is not saved yet. `stored` is the old identity, if
 * that is intact. Throws `corruption` if its name or its cluster is unknown.
 */
export function replacementIdentity(
  { stored, corruption }: { readonly stored: Uint8Array | undefined; readonly corruption: Corruption },
  options: NodeOptions,
  environment: Pick<Environment, "random" | "machineAddresses">,
): Identity {
  const previous = stored === undefined ? undefined : decodeIdentity(stored);
  if (previous !== undefined) checkIdentity(previous, { name: options.name || undefined, bootstrap: undefined });
  if (previous?.restored !== undefined && previous.phase !== "active") throw corruption;
  // Under any other name, the node would join as an additional member instead of replacing the old one.
  const name = previous?.name ?? options.name;
  if (name === "") throw corruption;
  const { configuration } = previous?.initialBase ?? {};
  const initialMembers = configuration?.members.map((member) => [member.name, member.peerAddress] as const);
  const bootstrap = options.bootstrap ?? previous?.bootstrap ?? Object.fromEntries(initialMembers ?? []);
  if (options.join.length === 0 && Object.keys(bootstrap).every((other) => other === name)) throw corruption;
  // A crash can interrupt step 3. The same identity then finishes it, in the same subdirectory.
  const identity = previous?.phase === "joining" ? previous : joiningIdentity({ name }, environment.random);
  return { ...identity, bootstrap, advertised: toAdvertised(options.peer!, environment) };
}

/** Adds to a CORRUPT error what the operator can do. Returns any other error unchanged. */
export function withRepairAdvice(error: unknown, options: NodeOptions): unknown {
  const { unsafeNoFsync, peer } = options;
  // An unfinished restore has its own advice.
  if (!EngineError.is(error, "CORRUPT") || error.details.expected === RESTORED_LOG) return error;
  const spell = spellerOf(options);
  const cause = unsafeNoFsync
    ? ` The directory was written with ${spell("unsafeNoFsync")}, so a power failure can cause this.`
    : "";
  const advice = peer === undefined ? "Restore a backup into an empty directory" : describeRecoveryFromPeers(options, spell);
  const { details, mayHaveApplied } = error;
  return new EngineError("CORRUPT", `${error.message}.${cause} ${advice}. ${HOT_COPY_ADVICE}`, details, {
    mayHaveApplied,
    cause: error,
  });
}

function describeRecoveryFromPeers({ replacesLostDisk }: NodeOptions, spell: Spell): string {
  return replacesLostDisk
    ? `To recover from other members, set this member's ${spell("name")} and list their addresses in ${spell("join")}. ` +
        "If there are none, restore a backup into an empty directory"
    : `To recover from the other members, start with ${spell("ifWiped", "replace")}. ` +
        "If their quorum is permanently lost, run `d-engine recover` on an intact member, or restore a backup";
}
