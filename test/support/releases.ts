/** The earlier releases, which scripts/install-peers.sh builds from their commits. */
import path from "node:path";
import { repoPath } from "./paths.ts";

export interface Release {
  readonly name: string;
  /** The directory of its bundles. */
  readonly dist: string;
}

const { RELEASE_RC4 = "", RELEASE_RC5 = "" } = process.env;

export const RC4: Release = { name: "1.0.0-rc.4", dist: path.join(RELEASE_RC4, "dist") };
/** The one that shares a cluster with this build. */
export const PREVIOUS: Release = { name: "1.0.0-rc.5", dist: path.join(RELEASE_RC5, "dist") };
export const CURRENT: Release = { name: "this build", dist: repoPath("dist") };

export const WITHOUT_RELEASES: string | false = !(RELEASE_RC4 && RELEASE_RC5) && "run scripts/install-peers.sh rc.4 rc.5";
