/** The `lease` commands grant, renew, show and revoke leases. */
import { EngineError } from "../../errors.ts";
import { doneIfInterrupted, withClient } from "../client.ts";
import { REQUEST_OPTIONS } from "../remote.ts";
import { isJson, type CliCommand, defineCommand } from "../command.ts";
import { EXIT, usageError, ExitError } from "../exit.ts";
import { jsonBytes, formatBytes } from "../output.ts";
import { abortableSleep } from "../abortable-sleep.ts";
import { RpcError, GrpcStatus } from "../../rpc/index.ts";
import { parseLeaseId } from "./put.ts";
import { remoteCommand } from "../result-command.ts";
import { joinLines } from "./role.ts";

export const leaseCommands: readonly CliCommand[] = [
  remoteCommand("lease grant <seconds>")
    .description("Grant a lease with a TTL of SECONDS and print its ID.")
    .option("--id <id>", "Lease ID, 1 to 16 hex digits. Default: a random ID")
    .runs(async (remote, line) => {
      const argument = line.positional("seconds");
      const seconds = Number(argument);
      if (!/^\d+$/.test(argument) || !Number.isSafeInteger(seconds) || seconds < 1)
        throw usageError("SECONDS must be a positive integer");
      const id = line.text("id");
      const response = await remote.call("etcdserverpb.Lease", "LeaseGrant", {
        TTL: seconds,
        ID: id === undefined ? undefined : parseLeaseId(id),
      });
      return { json: { id: response.ID, ttlSeconds: response.TTL }, text: `${response.ID}\n` };
    }),

  remoteCommand("lease revoke <id>")
    .description("Revoke a lease and delete its keys. Exits with status 1 if the lease does not exist.")
    .runs(async (remote, line) => {
      const id = parseLeaseId(line.positional("id"));
      const { header } = await remote.call("etcdserverpb.Lease", "LeaseRevoke", { ID: id }).catch((error: unknown) => {
        throw RpcError.is(error) && error.code === GrpcStatus.NOT_FOUND
          ? new ExitError(EXIT.negative, `lease ${id} not found`)
          : error;
      });
      return { json: { revision: header?.revision }, text: `revision ${header?.revision}\n` };
    }),

  remoteCommand("lease timetolive <id>")
    .description("Show the remaining TTL of a lease. Exits with status 1 if the lease does not exist.")
    .option("--keys", "Also list the keys attached to the lease")
    .runs(async (remote, line) => {
      const response = await remote.call("etcdserverpb.Lease", "LeaseTimeToLive", {
        ID: parseLeaseId(line.positional("id")),
        keys: line.flag("keys"),
      });
      const { ID: id, TTL: remainingSeconds, grantedTTL: ttlSeconds, keys } = response;
      if (remainingSeconds < 0) return { json: null, text: "", warning: `lease ${id} not found`, code: EXIT.negative };
      return {
        json: { id, ttlSeconds, remainingSeconds, keys: line.flag("keys") ? keys.map(jsonBytes) : undefined },
        text: joinLines([`${remainingSeconds} of ${ttlSeconds} seconds remaining`, ...keys.map(formatBytes)]),
      };
    }),

  remoteCommand("lease list")
    .description("List the IDs of all leases.")
    .runs(async (remote) => {
      const { leases } = await remote.call("etcdserverpb.Lease", "LeaseLeases", {});
      const ids = leases.map(({ ID }) => ID);
      return { json: ids, text: ids.map((id) => `${id}\n`).join("") };
    }),

  defineCommand("lease keep-alive <id>", REQUEST_OPTIONS)
    .description("Keep a lease alive until interrupted. Exits with status 1 if the lease expires or is revoked.")
    .option("--once", "Renew the lease once and exit")
    .runs(async (line, io) => {
      const id = parseLeaseId(line.positional("id"));
      const json = isJson(line, io);
      return withClient(line, io, async ({ client, signal }) => {
        try {
          for (;;) {
            const { ttlMs } = await client.leases.renew(id, { signal });
            const ttlSeconds = Math.ceil(ttlMs / 1_000);
            await io.print(json ? `${JSON.stringify({ id, ttlSeconds })}\n` : `renewed for ${ttlSeconds} seconds\n`);
            if (line.flag("once")) return EXIT.ok;
            await abortableSleep(ttlMs / 3, signal);
          }
        } catch (error) {
          if (!EngineError.is(error, "NOT_FOUND")) throw error;
          io.printStderr(`lease ${id} expired or was revoked`);
          return EXIT.negative;
        }
      }).catch((error: unknown) => doneIfInterrupted(error, io));
    }),
];
