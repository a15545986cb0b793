// Moves a command to the Node.js that users run, if it was started with an older one.
import path from "node:path";
import { root, runNode } from "./prepare.mjs";
import { installPeers, peerEnvironment } from "./tiers.mjs";

/** The oldest version on which the longer tests and the benchmarks run. */
export const NODE_MAJOR = 24;

/** Runs scripts/run.mjs with these arguments on that version. Resolves to the exit status. */
export async function runOnCurrentNode(args) {
  const findNode = () => peerEnvironment()[`NODE_${NODE_MAJOR}`];
  if (findNode() === undefined) installPeers([`node-${NODE_MAJOR}`]);
  const node = findNode();
  if (node === undefined) {
    process.stderr.write(
      `This command needs Node.js ${NODE_MAJOR} or later, but this is ${process.versions.node}. ` +
        "Switch to that version, or install micromamba, with which the command fetches it.\n",
    );
    return 1;
  }
  // Some tests start node or npm through the PATH.
  const env = { ...process.env, PATH: `${path.dirname(node)}${path.delimiter}${process.env.PATH}` };
  return await runNode(path.join(root, "scripts/run.mjs"), args, { node, env });
}
