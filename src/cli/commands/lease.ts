/** The `lease` commands grant, renew, show and revoke leases. */
import { EngineError } from "../../errors.ts";
import { doneIfInterrupted, withClient } from "../client.ts";
import { ASKING_OPTIONS, remoteOf, withRemote } from "../remote.ts";
import { isJson, printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";
import { jsonBytes, shown } from "../output.ts";
import { pause } from "../pause.ts";
import { RpcError, GrpcStatus } from "../../rpc/index.ts";
import { leaseId } from "./put.ts";

export const leaseGrant: ProgramCommand = {
  spec: {
    name: "lease grant",
    summary: "Grant a lease with a TTL of SECONDS and print its ID.",
    words: [{ name: "seconds" }],
    options: [
      { name: "id", kind: "text", value: "ID", help: "Lease ID, 1 to 16 hex digits. Default: a random ID" },
      ...ASKING_OPTIONS,
    ],
  },
  run: async (line, world) => {
    const word = line.word("seconds");
    const seconds = Number(word);
    if (!/^\d+$/.test(word) || !Number.isSafeInteger(seconds) || seconds < 1)
      throw usageError("SECONDS must be a positive integer");
    const id = line.text("id");
    return withRemote(line, world, async (remote) => {
      const answer = await remote.call("etcdserverpb.Lease", "LeaseGrant", {
        TTL: seconds,
        ID: id === undefined ? undefined : leaseId(id),
      });
      await printAnswer(line, world, { id: answer.ID, ttlSeconds: answer.TTL }, `${answer.ID}\n`);
      return EXIT.done;
    });
  },
};

export const leaseRevoke: ProgramCommand = {
  spec: {
    name: "lease revoke",
    summary: "Revoke a lease and delete its keys. Exits with status 1 if the lease does not exist.",
    words: [{ name: "id" }],
    options: ASKING_OPTIONS,
  },
  run: async (line, world) => {
    const remote = remoteOf(line, world);
    try {
      const answer = await remote.call("etcdserverpb.Lease", "LeaseRevoke", { ID: leaseId(line.word("id")) });
      const revision = answer.header?.revision;
      await printAnswer(line, world, { revision }, `revision ${revision}\n`);
      return EXIT.done;
    } catch (error) {
      if (!RpcError.is(error) || error.code !== GrpcStatus.NOT_FOUND) throw error;
      world.say(`lease ${leaseId(line.word("id"))} not found`);
      return EXIT.no;
    } finally {
      await remote.close();
    }
  },
};

export const leaseTimeToLive: ProgramCommand = {
  spec: {
    name: "lease timetolive",
    summary: "Show the remaining TTL of a lease. Exits with status 1 if the lease does not exist.",
    words: [{ name: "id" }],
    options: [{ name: "keys", kind: "flag", help: "Also list the keys attached to the lease" }, ...ASKING_OPTIONS],
  },
  run: async (line, world) => {
    return withRemote(line, world, async (remote) => {
      const answer = await remote.call("etcdserverpb.Lease", "LeaseTimeToLive", {
        ID: leaseId(line.word("id")),
        keys: line.flag("keys"),
      });
      const isThere = answer.TTL >= 0;
      if (isJson(line, world)) {
        const keys = line.flag("keys") ? { keys: answer.keys.map(jsonBytes) } : {};
        await world.print(
          `${JSON.stringify(isThere ? { id: answer.ID, ttlSeconds: answer.grantedTTL, remainingSeconds: answer.TTL, ...keys } : null)}\n`,
        );
      } else if (isThere) {
        await world.print(
          `${answer.TTL} of ${answer.grantedTTL} seconds remaining\n${answer.keys.map((key) => `${shown(key)}\n`).join("")}`,
        );
      } else world.say(`lease ${answer.ID} not found`);
      return isThere ? EXIT.done : EXIT.no;
    });
  },
};

export const leaseList: ProgramCommand = {
  spec: { name: "lease list", summary: "List the IDs of all leases.", words: [], options: ASKING_OPTIONS },
  run: async (line, world) => {
    return withRemote(line, world, async (remote) => {
      const { leases } = await remote.call("etcdserverpb.Lease", "LeaseLeases", {});
      const ids = leases.map(({ ID }) => ID);
      await printAnswer(line, world, ids, ids.map((id) => `${id}\n`).join(""));
      return EXIT.done;
    });
  },
};

export const leaseKeepAlive: ProgramCommand = {
  spec: {
    name: "lease keep-alive",
    summary: "Keep a lease alive until interrupted. Exits with status 1 if the lease expires or is revoked.",
    words: [{ name: "id" }],
    options: [{ name: "once", kind: "flag", help: "Renew the lease once and exit" }, ...ASKING_OPTIONS],
  },
  run: async (line, world) => {
    const id = leaseId(line.word("id"));
    const json = isJson(line, world);
    return withClient(line, world, async ({ client, signal }) => {
      try {
        for (;;) {
          const { ttlMs } = await client.leases.renew(id, { signal });
          const ttlSeconds = Math.ceil(ttlMs / 1_000);
          await world.print(json ? `${JSON.stringify({ id, ttlSeconds })}\n` : `renewed for ${ttlSeconds} seconds\n`);
          if (line.flag("once")) return EXIT.done;
          await pause(ttlMs / 3, signal);
        }
      } catch (error) {
        if (!EngineError.is(error, "NOT_FOUND")) throw error;
        world.say(`lease ${id} expired or was revoked`);
        return EXIT.no;
      }
    }).catch((error: unknown) => doneIfInterrupted(error, world));
  },
};
