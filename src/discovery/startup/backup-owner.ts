/** Keeps a new deployment from adopting the cluster of another one, whose backup it was given by mistake. */
import type { Bucket } from "../../backup/buckets/bucket.ts";
import { invalidArgument } from "../../errors.ts";
import { Ledger } from "../ledger/ledger.ts";
import { describeLonePrefix } from "./operator-advice.ts";

/**
 * For an empty ledger. Rejects with INVALID_ARGUMENT if only one of the URLs has a prefix, and the backup lies beside another
 * ledger. It must precede the claim, which would outlast a correction of the URL.
 */
export async function checkBackupOwner(ledger: Ledger, backup: Bucket | undefined): Promise<void> {
  const advice = describeLonePrefix(ledger.url, backup?.url);
  if (advice === undefined || (await new Ledger(backup!).readNewest()) === undefined) return;
  throw invalidArgument("backup.url", `${backup!.url} belongs to another deployment than ${ledger.url}: ${advice}`);
}
