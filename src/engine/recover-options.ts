/** The public types of Engine.recover. */
import type { ClusterId, Revision } from "../client/kv.ts";

export interface RecoverOptions {
  /** A surviving member's data directory. It must not be open in any process. */
  readonly from: string | URL;
  /**
   * The new member's directory, which must be empty or not exist. By default the new member
   * replaces the old one in `from`, and the old files are moved to a subdirectory.
   */
  readonly dataDir?: string | URL | undefined;
  readonly signal?: AbortSignal | undefined;
}

export interface RecoverResult {
  /** The new cluster's initial revision. */
  readonly revision: Revision;
  readonly keys: number;
  readonly clusterId: ClusterId;
  /** The directory containing the old member's files. */
  readonly oldDataDir: string;
}
