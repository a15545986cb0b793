/** `version` prints the CLI's version. */
import { ETCD_VERSION } from "../../server/grpc/versions.ts";
import { OUTPUT_OPTION, defineCommand, type CliCommand } from "../command.ts";
import { VERSION } from "../../version.ts";

export const version: CliCommand = defineCommand("version", [OUTPUT_OPTION])
  .description("Print the d-engine version and the etcd API version that it implements.")
  .runs(() =>
    Promise.resolve({
      json: { version: VERSION, etcd: ETCD_VERSION, node: process.version },
      // The first line is for tools that probe for etcd.
      text: `etcd Version: ${ETCD_VERSION}\nd-engine: ${VERSION}\nNode: ${process.version}\n`,
    }),
  );
