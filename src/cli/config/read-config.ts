/**
 * Reads and validates all server settings. Shared by `config check` and `serve`, so that both
 * report the same errors.
 *
 * Nothing is opened and no port is bound. The only network access is DNS, if discovery-srv is set.
 * Port availability is not checked, because it can change at any moment.
 */
import { existsSync, readdirSync } from "node:fs";
import path from "node:path";
import { foundedMember, hasJoined } from "../../client/opening/founded-member.ts";
import { isRemoved } from "../../client/opening/removed-member.ts";
import { resolveOptions } from "../../client/options/engine-options.ts";
import { resolveServeOptions } from "../../server/serve-options.ts";
import { OWN_CERTIFICATES } from "../certificates/own-certificate.ts";
import type { CommandLine } from "../command-line.ts";
import type { World } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { startError } from "../serving/start-error.ts";
import { withDiscovered } from "./discovery.ts";
import { DEFAULT, loadConfig, type Config, type Remark } from "./load-config.ts";
import { nodeConfig, type NodeConfig, withOwnCertificates } from "./node-config.ts";

export interface ReadConfig {
  readonly config: Config;
  readonly settings: NodeConfig;
  readonly remarks: readonly Remark[];
}

/**
 * Rejects with the ExitError that `serve` would exit with. If `isServing`, auto-tls certificates
 * are generated and stored.
 */
export async function readConfig(line: CommandLine, { environment }: World, isServing: boolean): Promise<ReadConfig> {
  const loaded = loadConfig(line, environment);
  const dataDir = String(loaded.config.get("data-dir")?.value);
  const founded = foundedMember(dataDir);
  const { remarks } = loaded;
  const config = withFoundedName(loaded.config, founded?.name);
  const discovered = await withDiscovered(config, founded);
  // The peers' addresses are still needed by a node that has no cluster yet, and by a removed one
  // that may rejoin.
  const comesBack = isRemoved(founded) && config.get("if-wiped")?.value === "replace";
  const hasCluster = founded !== undefined && founded.phase !== "joining" && founded.phase !== "founding";
  const asked = nodeConfig(discovered.config, hasCluster && !comesBack);
  if (dataDir !== "memory:") checkDirectory(path.resolve(dataDir), asked);
  const settings = await withOwnCertificates(asked, isServing);
  try {
    resolveOptions(settings.engine);
    resolveServeOptions(settings.serve);
  } catch (error) {
    throw startError(error);
  }
  const ignored = !hasCluster || hasJoined(founded) ? undefined : otherMembers(founded.bootstrap, settings);
  return {
    config,
    settings,
    remarks: [...remarks, ...discovered.remarks, ...settings.remarks, ...(ignored === undefined ? [] : [ignored])],
  };
}

/** An existing member keeps its name unless one is set explicitly. */
function withFoundedName(config: Config, name: string | undefined): Config {
  if (name === undefined || config.get("name")?.source !== DEFAULT) return config;
  return new Map([...config, ["name", { value: name, source: "data-dir" }]]);
}

function checkDirectory(dataDir: string, { wantsData, engine }: NodeConfig): void {
  if (wantsData && engine.join === undefined && !hasData(dataDir)) {
    throw new ExitError(
      EXIT.refused,
      `initial-cluster-state is existing, but ${dataDir} is empty and neither join nor initial-cluster lists another member to join`,
    );
  }
  if (isEtcds(dataDir)) {
    throw new ExitError(
      EXIT.refused,
      `${dataDir} contains etcd data, which d-engine cannot read, so it would start empty: use a separate data directory`,
    );
  }
}

function hasData(directory: string): boolean {
  try {
    return readdirSync(directory).some((name) => name !== OWN_CERTIFICATES);
  } catch {
    return false;
  }
}

/**
 * Returns whether a directory holds etcd data. If this server started there with an empty store,
 * the operator could think that the data was lost.
 */
function isEtcds(directory: string): boolean {
  const has = (...names: readonly string[]): boolean => existsSync(path.join(directory, ...names));
  return !has("identity") && (has("member", "wal") || has("member", "snap"));
}

/**
 * Warns if initial-cluster differs from the list that this member was bootstrapped with. As in
 * etcd, the stored list wins. Returns undefined if they match.
 */
function otherMembers(
  founded: Readonly<Record<string, string>> | undefined,
  { engine, members }: NodeConfig,
): Remark | undefined {
  if (members === undefined) return undefined;
  const own = founded ?? { [engine.name ?? ""]: "" };
  const names = Object.keys(members);
  // A member that was bootstrapped alone had no peer address.
  const isSame =
    names.length === Object.keys(own).length &&
    names.every((name) => (founded === undefined ? name in own : members[name] === own[name]));
  if (isSame) return undefined;
  const foundedWith = founded === undefined ? "this member alone" : listOf(founded);
  return {
    level: "warn",
    text: `initial-cluster ${listOf(members)} is ignored: it applies only to new data directories, and this member was bootstrapped with ${foundedWith}`,
  };
}

function listOf(members: Readonly<Record<string, string>>): string {
  return Object.entries(members)
    .map(([name, address]) => `${name}=${address}`)
    .join(",");
}
