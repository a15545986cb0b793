/** Starts members of our server or of d-engine (Rust), with default settings. */
import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { CliProcess } from "../../src/cli/test/processes.ts";
import type { TrialProduct } from "./trial-cluster.ts";
import { repoPath } from "../../test/support/paths.ts";

/** Our server. */
export const ours: TrialProduct = (context, addresses, directories) => {
  const peers = addresses.slice(directories.length).map((address) => `http://${address}`);
  const cluster = peers.map((peer, i) => `n${i + 1}=${peer}`).join(",");
  return directories.map((directory, i) => {
    const [client, peer] = [`http://${addresses[i]}`, peers[i]!];
    const args = ["serve", "--name", `n${i + 1}`, "--data-dir", path.join(directory, "data"), "--initial-cluster", cluster];
    args.push("--listen-client-urls", client, "--advertise-client-urls", client);
    args.push("--peer-insecure", "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer);
    return () => new CliProcess(context, args);
  });
};

/**
 * Compiles a d-engine (Rust) server, or returns undefined if that is not possible here. Each member
 * is configured with only the member list and its own directories.
 */
export function compileRust(): TrialProduct | undefined {
  const crate = repoPath("bench/server/rust");
  const target = path.join(crate, "target");
  const { status } = spawnSync("cargo", ["build", "--release", "--locked", "--target-dir", target], {
    cwd: crate,
    stdio: "inherit",
  });
  if (status !== 0) return undefined;
  return (context, addresses, directories) => {
    const members = directories.map((_, i) => `  { id = ${i + 1}, address = "${addresses[i]}", role = 1, status = 3 },`);
    return directories.map((directory, i) => {
      const config = `${directory}.toml`;
      writeFileSync(
        config,
        `[cluster]
node_id = ${i + 1}
listen_address = "${addresses[i]}"
initial_cluster = [
${members.join("\n")}
]
db_root_dir = "${directory}/data"
log_dir = "${directory}/logs"

[raft.snapshot]
snapshots_dir = "${directory}/snapshots/"
`,
      );
      return () => new CliProcess(context, [config], { command: [path.join(target, "release/d-engine-member")] });
    });
  };
}
