/** The `endpoint` commands query each server individually, for example for its health. */
import { Option } from "commander";
import { encodeText } from "../../host/text.ts";
import { withRemote, type Remote } from "../remote.ts";
import { isPermissionDeniedError, isInvalidTokenError } from "../../wire/auth-errors.ts";
import type { ProtoMessage } from "../../wire/schema/messages.ts";
import { parseInteger, isJson, printResult, type CommandLine, type CliCommand, type ProcessIo } from "../command.ts";
import { EXIT, ExitError, toExitError, type ExitCode } from "../exit.ts";
import { formatSize, formatRows, joinLines } from "../output.ts";
import { splitEndpoints, serverCommand } from "../connection.ts";

interface EndpointResult<T> {
  readonly endpoint: string;
  readonly response?: T;
  readonly failure?: ExitError;
  readonly tookMs: number;
}

/** Prints a row for each endpoint. Resolves to the exit status of the first failure, if there is one. */
async function printResponses<T>(
  results: readonly EndpointResult<T>[],
  line: CommandLine,
  io: ProcessIo,
  toJson: (response: T) => object,
  columns: Readonly<Record<string, (response: T) => string | number | undefined>>,
): Promise<ExitCode> {
  const json = results.map(({ endpoint, response, failure }) => ({
    endpoint,
    error: failure?.message,
    ...(response && toJson(response)),
  }));
  const rows = results.flatMap(({ endpoint, response }) =>
    response ? [[endpoint, ...Object.values(columns).map((cellOf) => cellOf(response) ?? "")]] : [],
  );
  await printResult(line, io, json, rows.length === 0 ? "" : formatRows([["endpoint", ...Object.keys(columns)], ...rows]));
  for (const { endpoint, error } of json) if (error !== undefined && !isJson(line, io)) io.printStderr(`${endpoint}: ${error}`);
  return results.find(({ failure }) => failure !== undefined)?.failure?.code ?? EXIT.ok;
}

/** Calls each endpoint separately or, with --cluster, every member. */
export async function callEachEndpoint<T>(
  line: CommandLine,
  io: ProcessIo,
  call: (remote: Remote) => Promise<T>,
): Promise<readonly EndpointResult<T>[]> {
  const endpoints = await withRemote(line, io, async (seed) =>
    line.flag("cluster") ? await memberEndpoints(seed, io) : seed.endpoints,
  );
  const callOne = async (endpoint: string, remote: Remote): Promise<EndpointResult<T>> => {
    const startedAt = performance.now();
    const outcome = await call(remote).then(
      (response) => ({ response }),
      (error: unknown) => ({ failure: toExitError(error, false) }),
    );
    return { endpoint, ...outcome, tookMs: performance.now() - startedAt };
  };
  return Promise.all(endpoints.map((endpoint) => withRemote(line, io, (remote) => callOne(endpoint, remote), [endpoint])));
}

async function memberEndpoints(seed: Remote, io: ProcessIo): Promise<readonly string[]> {
  const { members } = await seed.call("etcdserverpb.Cluster", "MemberList", {});
  const endpoints = members.flatMap(({ clientURLs }) => splitEndpoints(clientURLs.join(",")));
  const withoutUrls = members.filter(({ clientURLs }) => clientURLs.length === 0).map(({ ID, name }) => name || ID);
  if (withoutUrls.length > 0) io.printStderr(`skipping members that advertise no client URLs: ${withoutUrls.join(", ")}`);
  if (endpoints.length > 0) return endpoints;
  throw new ExitError(EXIT.rejected, "no member advertises client URLs: specify the servers with --endpoints");
}

const CLUSTER_OPTION = new Option("--cluster", "Query all cluster members, not only those in --endpoints");

const status = serverCommand("endpoint status")
  .description("Show the status of each endpoint.")
  .addOption(CLUSTER_OPTION)
  .runs(async (line, io) => {
    const results = await callEachEndpoint(line, io, (remote) => remote.call("etcdserverpb.Maintenance", "Status", {}));
    for (const { endpoint, response } of isJson(line, io) ? [] : results)
      for (const warning of response?.warnings ?? []) io.printStderr(`${endpoint}: ${warning}`);
    return printResponses(results, line, io, statusJson, {
      id: ({ header }) => header?.member_id,
      version: ({ version }) => version,
      data: ({ dbSize }) => formatSize(dbSize),
      role: roleOf,
      term: ({ raftTerm }) => raftTerm,
      index: ({ raftIndex }) => raftIndex,
      applied: ({ raftAppliedIndex }) => raftAppliedIndex,
      errors: ({ errors }) => errors.join(", "),
    });
  });

type Status = ProtoMessage<"etcdserverpb.StatusResponse">;

const roleOf = ({ leader, header, isLearner }: Status): string =>
  leader === header?.member_id ? "leader" : isLearner ? "learner" : "follower";

export function statusJson(response: Status): object {
  return {
    memberId: response.header?.member_id,
    clusterId: response.header?.cluster_id,
    version: response.version,
    dataBytes: response.dbSizeInUse,
    diskBytes: response.diskBytes || response.dbSize,
    ...(response.recordStore === "" ? {} : { recordStore: response.recordStore }),
    maxDataBytes: response.dbSizeQuota,
    role: roleOf(response),
    leader: response.leader,
    term: response.raftTerm,
    index: response.raftIndex,
    applied: response.raftAppliedIndex,
    revision: response.header?.revision,
    errors: response.errors,
    featureLevels: response.featureLevels,
    warnings: response.warnings.length === 0 ? undefined : response.warnings,
  };
}

const HEALTH_KEY = encodeText("health");

/**
 * Checks for quorum with a linearizable read, falling back to a linearizable member list if the
 * user may not read the key.
 */
async function checkQuorum(remote: Remote): Promise<void> {
  try {
    await remote.call("etcdserverpb.KV", "Range", { key: HEALTH_KEY });
  } catch (error) {
    if (isPermissionDeniedError(error)) await remote.call("etcdserverpb.Cluster", "MemberList", { linearizable: true });
    else if (isInvalidTokenError(error)) await remote.call("etcdserverpb.Auth", "AuthStatus", {});
    else throw error;
  }
}

const health = serverCommand("endpoint health")
  .description("Check each endpoint with a linearizable read. Exits with status 1 if any check fails.")
  .addOption(CLUSTER_OPTION)
  .runs(async (line, io) => {
    const results = await callEachEndpoint(line, io, checkQuorum);
    const lines = results.map(({ endpoint, failure, tookMs }) =>
      failure === undefined
        ? `${endpoint} is healthy: responded in ${tookMs.toFixed(1)} ms`
        : `${endpoint} is unhealthy: ${failure.message}`,
    );
    const json = results.map(({ endpoint, failure, tookMs }) => {
      return { endpoint, healthy: failure === undefined, tookMs: Math.round(tookMs * 10) / 10, error: failure?.message };
    });
    return { json, text: joinLines(lines), isNegative: json.some(({ healthy }) => !healthy) };
  });

const hashKv = serverCommand("endpoint hashkv")
  .description("Print a hash of each endpoint's data. Different hashes at the same revision mean that a member has diverged.")
  .option("--rev <revision>", "Revision at which to hash the data. Default: the latest on each endpoint", parseInteger)
  .addOption(CLUSTER_OPTION)
  .runs(async (line, io) => {
    const revision = line.number("rev") ?? 0;
    const results = await callEachEndpoint(line, io, async (remote) => {
      const response = await remote.call("etcdserverpb.Maintenance", "HashKV", { revision });
      return { hash: response.hash, revision: response.hash_revision, compactRevision: response.compact_revision };
    });
    return printResponses(results, line, io, (json) => json, { hash: ({ hash }) => hash, revision: (each) => each.revision });
  });

export const endpointCommands: readonly CliCommand[] = [status, health, hashKv];
