/** Warns of a replica that runs a cluster of its own, whose locks exclude no other replica. */
import { describeMissingNetwork, type HostingPlatform } from "../../host/hosting-platform.ts";
import { isBuildStep } from "../../host/node-process.ts";
import type { Engine } from "../engine.ts";
import { internalsOf } from "../engine-internals.ts";
import type { EngineOptions } from "../options/engine-options.ts";
import { logOrWarn } from "../urgent-log.ts";

export function warnIfAlone(engine: Engine, options: EngineOptions, platform: HostingPlatform | undefined): void {
  const { discovery, bootstrap, join, peer, log } = options;
  const internals = internalsOf(engine);
  // Another copy of the package has opened this engine, and has warned.
  if (internals === undefined) return;
  const { status, settings } = internals;
  // A member that has peers may omit the options. An attached process would repeat its host's warning.
  const isAlone = (discovery ?? bootstrap ?? join) === undefined && status.node.members.members.length === 1;
  if (!isAlone || options.dataDir === "memory:" || isBuildStep(options) || settings.sharing?.runsNode?.() === false) return;
  if (peer === undefined && platform === undefined) return;
  const cause = peer === undefined ? `it runs on ${platform!.name}` : "it has peer options";
  const remedy =
    platform?.network === "none"
      ? describeMissingNetwork(platform)
      : "Set `discovery`, and check that its URL is not undefined or empty";
  const optOut = peer === undefined ? "pass env: false" : "remove the peer options, or list only this member in `bootstrap`";
  const message = `this engine is a cluster of its own, and shares no locks or data with other replicas: ${cause}, but has no \`discovery\`, \`join\` or \`bootstrap\`. ${remedy}. If a single instance is intended, ${optOut}`;
  logOrWarn(log, { level: "warn", message, fields: {} }, message);
}
