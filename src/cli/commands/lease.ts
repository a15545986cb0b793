/** The `lease` commands grant, renew, show and revoke leases. */
import { EngineError } from "../../errors.ts";
import { doneIfInterrupted, withClient } from "../client.ts";
import { REQUEST_OPTIONS, createRemote, withRemote } from "../remote.ts";
import { isJson, printResult, type CliCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { jsonBytes, formatBytes } from "../output.ts";
import { abortableSleep } from "../abortable-sleep.ts";
import { RpcError, GrpcStatus } from "../../rpc/index.ts";
import { parseLeaseId } from "./put.ts";

export const leaseGrant: CliCommand = {
  spec: {
    name: "lease grant",
    summary: "Grant a lease with a TTL of SECONDS and print its ID.",
    positionals: [{ name: "seconds" }],
    options: [
      { name: "id", kind: "text", value: "ID", help: "Lease ID, 1 to 16 hex digits. Default: a random ID" },
      ...REQUEST_OPTIONS,
    ],
  },
  run: async (line, io) => {
    const argument = line.positional("seconds");
    const seconds = Number(argument);
    if (!/^\d+$/.test(argument) || !Number.isSafeInteger(seconds) || seconds < 1)
      throw usageError("SECONDS must be a positive integer");
    const id = line.text("id");
    return withRemote(line, io, async (remote) => {
      const response = await remote.call("etcdserverpb.Lease", "LeaseGrant", {
        TTL: seconds,
        ID: id === undefined ? undefined : parseLeaseId(id),
      });
      await printResult(line, io, { id: response.ID, ttlSeconds: response.TTL }, `${response.ID}\n`);
      return EXIT.ok;
    });
  },
};

export const leaseRevoke: CliCommand = {
  spec: {
    name: "lease revoke",
    summary: "Revoke a lease and delete its keys. Exits with status 1 if the lease does not exist.",
    positionals: [{ name: "id" }],
    options: REQUEST_OPTIONS,
  },
  run: async (line, io) => {
    const remote = createRemote(line, io);
    try {
      const response = await remote.call("etcdserverpb.Lease", "LeaseRevoke", { ID: parseLeaseId(line.positional("id")) });
      const revision = response.header?.revision;
      await printResult(line, io, { revision }, `revision ${revision}\n`);
      return EXIT.ok;
    } catch (error) {
      if (!RpcError.is(error) || error.code !== GrpcStatus.NOT_FOUND) throw error;
      io.printStderr(`lease ${parseLeaseId(line.positional("id"))} not found`);
      return EXIT.negative;
    } finally {
      await remote.close();
    }
  },
};

export const leaseTimeToLive: CliCommand = {
  spec: {
    name: "lease timetolive",
    summary: "Show the remaining TTL of a lease. Exits with status 1 if the lease does not exist.",
    positionals: [{ name: "id" }],
    options: [{ name: "keys", kind: "flag", help: "Also list the keys attached to the lease" }, ...REQUEST_OPTIONS],
  },
  run: async (line, io) => {
    return withRemote(line, io, async (remote) => {
      const response = await remote.call("etcdserverpb.Lease", "LeaseTimeToLive", {
        ID: parseLeaseId(line.positional("id")),
        keys: line.flag("keys"),
      });
      const exists = response.TTL >= 0;
      if (isJson(line, io)) {
        const keys = line.flag("keys") ? { keys: response.keys.map(jsonBytes) } : {};
        await io.print(
          `${JSON.stringify(exists ? { id: response.ID, ttlSeconds: response.grantedTTL, remainingSeconds: response.TTL, ...keys } : null)}\n`,
        );
      } else if (exists) {
        await io.print(
          `${response.TTL} of ${response.grantedTTL} seconds remaining\n${response.keys.map((key) => `${formatBytes(key)}\n`).join("")}`,
        );
      } else io.printStderr(`lease ${response.ID} not found`);
      return exists ? EXIT.ok : EXIT.negative;
    });
  },
};

export const leaseList: CliCommand = {
  spec: { name: "lease list", summary: "List the IDs of all leases.", positionals: [], options: REQUEST_OPTIONS },
  run: async (line, io) => {
    return withRemote(line, io, async (remote) => {
      const { leases } = await remote.call("etcdserverpb.Lease", "LeaseLeases", {});
      const ids = leases.map(({ ID }) => ID);
      await printResult(line, io, ids, ids.map((id) => `${id}\n`).join(""));
      return EXIT.ok;
    });
  },
};

export const leaseKeepAlive: CliCommand = {
  spec: {
    name: "lease keep-alive",
    summary: "Keep a lease alive until interrupted. Exits with status 1 if the lease expires or is revoked.",
    positionals: [{ name: "id" }],
    options: [{ name: "once", kind: "flag", help: "Renew the lease once and exit" }, ...REQUEST_OPTIONS],
  },
  run: async (line, io) => {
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
  },
};
