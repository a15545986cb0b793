/** The `lease` commands grant, renew, show and revoke leases. */
import { EngineError } from "../../errors.ts";
import { withClient, untilInterrupted } from "../client.ts";
import { remoteCommand, hasRpcStatus } from "../remote.ts";
import { printResult, type CliCommand } from "../command.ts";
import { EXIT, usageError, negativeError } from "../exit.ts";
import { jsonBytes, formatBytes, joinLines } from "../output.ts";
import { GrpcStatus } from "../../rpc/index.ts";
import { serverCommand } from "../connection.ts";
import { abortableSleep } from "../waiting.ts";
import { NO_ID } from "../../wire/schema/messages.ts";

/** Accepts 1 to 16 hex digits, as etcdctl prints them. */
export function parseLeaseId(text: string): string {
  if (!/^[0-9a-f]{1,16}$/.test(text))
    throw usageError(`lease ID must be 1 to 16 lowercase hex digits, not ${JSON.stringify(text)}`);
  return text.padStart(16, "0");
}

export const leaseCommands: readonly CliCommand[] = [
  remoteCommand("lease grant <seconds>")
    .description("Grant a lease with a TTL of SECONDS and print its ID.")
    .option("--id <id>", "Lease ID, 1 to 16 hex digits. Default: a random ID")
    .runs(async (remote, line) => {
      const request = { TTL: line.positivePositional("seconds"), ID: parseLeaseId(line.text("id") ?? NO_ID) };
      const response = await remote.call("etcdserverpb.Lease", "LeaseGrant", request);
      return { json: { id: response.ID, ttlSeconds: response.TTL }, text: `${response.ID}\n` };
    }),

  remoteCommand("lease revoke <id>")
    .description("Revoke a lease and delete its keys. Exits with status 1 if the lease does not exist.")
    .runs(async (remote, line) => {
      const id = parseLeaseId(line.positional("id"));
      const { header } = await remote.call("etcdserverpb.Lease", "LeaseRevoke", { ID: id }).catch((error: unknown) => {
        throw hasRpcStatus(error, GrpcStatus.NOT_FOUND) ? negativeError(`lease ${id} not found`) : error;
      });
      return { json: { revision: header?.revision }, text: `revision ${header?.revision}\n` };
    }),

  serverCommand("lease get <id>")
    .alias("timetolive")
    .description("Show the remaining TTL of a lease. Exits with status 1 if the lease does not exist.")
    .option("--keys", "Also list the keys attached to the lease")
    .runs(async (line, io) => {
      const id = parseLeaseId(line.positional("id"));
      const lease = await withClient(line, io, async (client, signal) =>
        id === NO_ID ? undefined : client.leases.get(id, { keys: line.flag("keys"), signal }),
      );
      if (lease === undefined) return { json: null, text: "", warning: `lease ${id} not found`, isNegative: true };
      const { ttlMs, remainingMs, keys } = lease;
      const ttlSeconds = Math.ceil(ttlMs / 1_000);
      const remainingSeconds = Math.floor(remainingMs / 1_000);
      return {
        json: { id, ttlSeconds, remainingSeconds, keys: line.flag("keys") ? keys.map(jsonBytes) : undefined },
        text: joinLines([`${remainingSeconds} of ${ttlSeconds} seconds remaining`, ...keys.map(formatBytes)]),
      };
    }),

  remoteCommand("lease list")
    .description("List the IDs of all leases.")
    .runs(async (remote) => {
      const ids = (await remote.call("etcdserverpb.Lease", "LeaseLeases", {})).leases.map(({ ID }) => ID);
      return { json: ids, text: joinLines(ids) };
    }),

  serverCommand("lease keep-alive <id>")
    .description("Keep a lease alive until interrupted. Exits with status 1 if the lease expires or is revoked.")
    .option("--once", "Renew the lease once and exit")
    .runs(async (line, io) => {
      const id = parseLeaseId(line.positional("id"));
      return untilInterrupted(line, io, async (client, signal) => {
        try {
          for (;;) {
            const { ttlMs } = await client.leases.renew(id, { signal });
            const ttlSeconds = Math.ceil(ttlMs / 1_000);
            await printResult(line, io, { id, ttlSeconds }, `renewed for ${ttlSeconds} seconds\n`);
            if (line.flag("once")) return EXIT.ok;
            await abortableSleep(ttlMs / 3, signal);
          }
        } catch (error) {
          if (!EngineError.is(error, "NOT_FOUND")) throw error;
          io.printStderr(`lease ${id} expired or was revoked`);
          return EXIT.negative;
        }
      });
    }),
];
