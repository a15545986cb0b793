/** For `check deployment`: finds out, without a node, whether the ledger's cluster has other keys than this replica. */
import type { Bucket } from "../../backup/buckets/bucket.ts";
import { ObjectCodec } from "../../backup/object-codec.ts";
import { BackupReader } from "../../backup/restore/backup-reader.ts";
import { planRestore } from "../../backup/restore/restore-plan.ts";
import { readTimelines } from "../../backup/timeline.ts";
import { withoutSocketPaths, type Generation, type Ledger } from "../ledger/ledger.ts";
import { LEADER_SILENCE_MS } from "../limits.ts";
import { checkBackupOwner } from "./backup-owner.ts";
import { isKeyMismatch, JoinKeyError, otherDeploymentError } from "./operator-advice.ts";
import { withPeerCredentials } from "../../engine/certificates/peer-credentials.ts";
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import type { Random } from "../../host/random.ts";
import type { NodeOptions } from "../../node/context/node-options.ts";
import { leaderQuery } from "../../node/frames/join-frames.ts";
import { PeerRequester } from "../../transport/peer-requester.ts";
import { problemOf, type ConnectionProblem } from "../../transport/connection-problem.ts";

/** A first request to a host name only starts its resolution. */
const RESOLVE_WAIT_MS = 500;

interface KeyCheck {
  readonly ledger: Ledger;
  readonly backup: { readonly bucket: Bucket; readonly encryptionKey: string | undefined } | undefined;
  readonly node: NodeOptions;
  readonly clock: Clock;
  readonly random: Random;
}

/** Rejects if a key or the backup belongs to another deployment, or as the stores do. */
export async function checkDeploymentKeys(check: KeyCheck): Promise<void> {
  const { ledger, backup, clock } = check;
  const [epoch, newest] = await Promise.all([ledger.bucket.readEpoch?.(), ledger.readNewest()]);
  if (newest === undefined) return await checkBackupOwner(ledger, backup?.bucket);
  const isSealed = newest.sealedIndex !== undefined;
  const heartbeat = isSealed ? undefined : await ledger.readNewestHeartbeat(newest.clusterId);
  const hasMoved = (newest.sealedEpoch ?? heartbeat?.epoch ?? epoch) !== epoch;
  const isStale = hasMoved || clock.wallNow() > (heartbeat?.timeMs ?? Number.POSITIVE_INFINITY) + LEADER_SILENCE_MS;
  try {
    if (!isSealed) await checkJoinKey(check, newest);
    // A replica that joins a running cluster may bring a new encryption key.
    if (isSealed || isStale) await checkEncryptionKey(check, newest);
  } catch (error) {
    if (!isKeyMismatch(error)) throw error;
    const { message } = epoch === undefined ? error : otherDeploymentError(error, ledger.url, { hasMoved });
    // The CLI would blame a flag for an invalid argument, but this command takes its keys from variables.
    throw new Error(message, { cause: error });
  }
}

/** Like a starting replica, it rejects only if all addresses do, because a stale one may lead to another deployment. */
async function checkJoinKey({ ledger, node, clock, random }: KeyCheck, { clusterId, address }: Generation): Promise<void> {
  const published = await ledger.readAddresses(clusterId);
  const addresses = (published.length > 0 ? published : [address]).flatMap(withoutSocketPaths);
  const { peer, searchDomains } = await withPeerCredentials(node);
  const requester = new PeerRequester({ tls: peer!.tls, searchDomains, clock, random });
  const ask = (to: string): Promise<ConnectionProblem | undefined> =>
    requester.send(to, leaderQuery.encode(clusterId)).then(() => undefined, problemOf);
  const findProblem = async (to: string): Promise<ConnectionProblem | undefined> => {
    const problem = await ask(to);
    if (problem?.code !== "unresolved") return problem;
    await new Promise<void>((resolve) => clock.setTimer(RESOLVE_WAIT_MS, resolve));
    return await ask(to);
  };
  const problems = await Promise.all(addresses.map(findProblem)).finally(() => requester.close());
  if (problems.length > 0 && problems.every((problem) => problem?.code === "joinKey"))
    throw new JoinKeyError(clusterId, problems[0]!.message);
}

async function checkEncryptionKey({ backup, clock, random }: KeyCheck, { clusterId }: Generation): Promise<void> {
  if (backup === undefined) return;
  const codec = new ObjectCodec(backup.encryptionKey);
  const objects = await new BackupReader({ bucket: backup.bucket, codec, clock, random, signal: undefined }).list(
    `${clusterId}/`,
  );
  try {
    planRestore(backup.bucket.url, readTimelines(objects).slice(-1), codec.keyId, {});
  } catch (error) {
    // A replica with a data directory can repair an incomplete backup.
    if (!EngineError.is(error, "NOT_FOUND")) throw error;
  }
}
