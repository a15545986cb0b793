/** `version` prints the version of the program. */
import { ETCD_VERSION } from "../../api/versions.ts";
import { OUTPUT_OPTION, printAnswer, type ProgramCommand } from "../command.ts";
import { EXIT } from "../exit.ts";
import { VERSION } from "../../version.ts";

export const version: ProgramCommand = {
  spec: {
    name: "version",
    summary: "Shows the version of this program, and the version of etcd whose API it has.",
    words: [],
    options: [OUTPUT_OPTION],
  },
  run: async (line, world) => {
    const versions = { version: VERSION, etcd: ETCD_VERSION, node: process.version };
    await printAnswer(line, world, versions, versionText());
    return EXIT.done;
  },
};

/** The first line is for tools that look for an etcd. */
export const versionText = (): string => `etcd Version: ${ETCD_VERSION}\nd-engine: ${VERSION}\nNode: ${process.version}\n`;
