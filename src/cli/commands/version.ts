/** `version` prints the CLI's version. */
import { ETCD_VERSION } from "../../server/grpc/versions.ts";
import { OUTPUT_OPTION, printResult, type CliCommand, defineCommand } from "../command.ts";
import { EXIT } from "../exit.ts";
import { VERSION } from "../../version.ts";

export const version: CliCommand = defineCommand("version", [OUTPUT_OPTION])
  .description("Print the d-engine version and the etcd API version that it implements.")
  .runs(async (line, io) => {
    const versions = { version: VERSION, etcd: ETCD_VERSION, node: process.version };
    // The first line is for tools that probe for etcd.
    await printResult(line, io, versions, `etcd Version: ${ETCD_VERSION}\nd-engine: ${VERSION}\nNode: ${process.version}\n`);
    return EXIT.ok;
  });
