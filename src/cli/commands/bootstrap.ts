/** `bootstrap` lets one waiting replica start the first cluster of a deployment that uses DNS discovery. */
import { existsSync } from "node:fs";
import path from "node:path";
import { messageOf } from "../../errors.ts";
import { defineCommand, OUTPUT_OPTION, type CliCommand } from "../command.ts";
import { EXIT, ExitError } from "../exit.ts";
import { abortableSleep, withTimeoutSignal } from "../waiting.ts";
import { rmSync, writeFileSync } from "../../host/files/node-files.ts";
import { parseTimeoutMs } from "../connection.ts";
import { BOOTSTRAP_TIMEOUT_MS_DEFAULT, BOOTSTRAP_POLL_MS } from "../limits.ts";
import { toDurationText } from "../../options/setting-values.ts";

export const bootstrap: CliCommand = defineCommand("bootstrap", [OUTPUT_OPTION])
  .description("Start the first cluster on a replica that is waiting for one with DNS discovery.")
  .notes("Run it once, on one replica. Without a backup, a second run elsewhere can start a second cluster.")
  .requiredOption("--data-dir <directory>", "Data directory of the waiting replica")
  .option("--timeout <time>", `Time to wait for the replica. Default: ${toDurationText(BOOTSTRAP_TIMEOUT_MS_DEFAULT)}`)
  .runs(async (line, io) => {
    const directory = path.resolve(line.text("data-dir")!);
    const signal = withTimeoutSignal(io.signal, parseTimeoutMs(line, BOOTSTRAP_TIMEOUT_MS_DEFAULT));
    // Loaded lazily, so that other commands start faster.
    const { readMemberIdentity } = await import("../../member/member-identity.ts");
    const existing = readMemberIdentity(directory);
    if (existing?.phase === "active")
      throw new ExitError(EXIT.rejected, `${directory} already belongs to cluster ${existing.clusterId}`);
    const { BOOTSTRAP_REQUEST_FILE } = await import("../../discovery/tools.ts");
    const request = path.join(directory, BOOTSTRAP_REQUEST_FILE);
    try {
      writeFileSync(request, "");
    } catch (error) {
      throw new ExitError(EXIT.rejected, `failed to write to the data directory: ${messageOf(error)}`);
    }
    while (!signal.aborted) {
      await abortableSleep(BOOTSTRAP_POLL_MS, signal);
      const { phase, clusterId, joinedIndex } = readMemberIdentity(directory) ?? {};
      if (phase !== "active") continue;
      const isNew = joinedIndex === undefined;
      return { json: { clusterId, isNew }, text: `${isNew ? "bootstrapped" : "joined the existing"} cluster ${clusterId}\n` };
    }
    if (!existsSync(request))
      throw new ExitError(EXIT.mayHaveApplied, "the replica has not started a cluster yet: check its log");
    rmSync(request, { force: true });
    throw new ExitError(EXIT.unavailable, `no replica in ${directory} is waiting for a first cluster: check its log`);
  });
