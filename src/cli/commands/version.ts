/** `version` prints the CLI's version. */
import { ETCD_VERSION } from "../../server/grpc/versions.ts";
import { OUTPUT_OPTION, printResult, type CliCommand } from "../command.ts";
import { EXIT } from "../exit.ts";
import { VERSION } from "../../version.ts";

export const version: CliCommand = {
  spec: {
    name: "version",
    summary: "Print the d-engine version and the etcd API version that it implements.",
    positionals: [],
    options: [OUTPUT_OPTION],
  },
  run: async (line, io) => {
    const versions = { version: VERSION, etcd: ETCD_VERSION, node: process.version };
    await printResult(line, io, versions, versionText());
    return EXIT.ok;
  },
};

/** The first line is for tools that probe for etcd. */
export const versionText = (): string => `etcd Version: ${ETCD_VERSION}\nd-engine: ${VERSION}\nNode: ${process.version}\n`;
