/** Rejects the settings under which a new store would be an accident. A directory that has a store may keep them. */
import { readdirSync } from "node:fs";
import { invalidArgument } from "../errors.ts";
import { bestEffort } from "../host/best-effort.ts";
import { isSameListener, isWildcard, parseMemberEndpoints } from "../host/network/address.ts";
import { IDENTITY_FILE } from "../storage/identity-file.ts";
import type { EngineOptions } from "./engine-options.ts";

/** A log without its identity file counts too, so that opening it reports the damage. */
export function hasStore(directory: string | undefined): boolean {
  if (directory === undefined) return false;
  const names = bestEffort(() => readdirSync(directory)) ?? [];
  return names.some((name) => name === IDENTITY_FILE.name || /^\d{12}\.log$/.test(name));
}

/** Throws INVALID_ARGUMENT. The options must be valid. */
export function checkNewCluster({ peer, bootstrap, bootstrapToken, join, discovery, role, ifWiped }: EngineOptions): void {
  // With a peer port and "replace", the node itself refuses to start alone.
  const hasPeerSettings = peer === undefined ? bootstrapToken !== undefined || role === "learner" : ifWiped !== "replace";
  if (hasPeerSettings && (bootstrap ?? join ?? discovery) === undefined)
    throw invalidArgument(
      "bootstrap",
      (spell) =>
        "the peer settings describe no cluster, so this member would start one of its own and share no locks or data. " +
        `Set ${spell("discovery")}, ${spell("join")} or ${spell("bootstrap")}, and check that the value is not empty. ` +
        `For the first member of a new cluster, set ${spell("bootstrap")} to true`,
    );
  const own = peer?.advertise ?? peer?.listen;
  if (typeof own === "string" && join?.every((address) => isSameListener(own, address)) === true)
    throw invalidArgument(
      "join",
      (spell) =>
        "lists only this member's own address, so no cluster can ever form. " +
        "List a running member, or for the first member of a new cluster, " +
        `remove ${spell("join")} and set ${spell("bootstrap")} to true`,
    );
  const addresses = Object.values(bootstrap === true ? {} : (bootstrap ?? {}));
  const wildcard = addresses.find((each) => parseMemberEndpoints(each)!.some((at) => "host" in at && isWildcard(at.host)));
  if (wildcard !== undefined && addresses.length > 1)
    throw invalidArgument("bootstrap", `no member can advertise ${wildcard}, so no cluster can ever form; list its own address`);
  // With "replace", the cluster may exist already, and the list supplies the addresses to join.
  if (role === "learner" && bootstrap !== undefined && ifWiped !== "replace")
    throw invalidArgument(
      "role",
      (spell) => `the initial members in ${spell("bootstrap")} are voters; a learner uses ${spell("join")} instead`,
    );
}

/** Throws INVALID_ARGUMENT if the next release would probably start without the data. Call it only for a default directory. */
export function checkDefaultLocation({ dataDir, discovery, ifWiped }: EngineOptions, nodeEnv: string | undefined): void {
  const isDisposable = discovery !== undefined || ifWiped === "replace";
  if (nodeEnv?.trim() !== "production" || isDisposable) return;
  throw invalidArgument(
    "dataDir",
    `is required with NODE_ENV=production, because a deployment usually replaces the default, ${String(dataDir)}. ` +
      "Set D_ENGINE_DATA_DIR to a directory that outlasts a release, such as one on a volume",
  );
}
