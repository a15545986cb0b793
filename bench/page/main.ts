/**
 * Entry point of `npm run bench -- page`. Runs the benchmarks that docs/performance.json lacks, and renders docs/performance.md
 * and its charts. `--reset` starts over, which a change to the shipped code requires. `--render` runs nothing.
 */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, writeFileSync } from "node:fs";
import { availableParallelism, cpus } from "node:os";
import path from "node:path";
import { peerEnvironment } from "../../scripts/tiers.ts";
import { parseArgs } from "node:util";
import { measureFsyncMs } from "../../src/cli/serve/fsync-latency.ts";
import { readText, repoPath, ROOT } from "../../test/support/paths.ts";
import { git, identifyShippedCode } from "../../test/support/shipped-code.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";
import { redisVersion } from "../harness/redis.ts";
import { median, type Series } from "../report.ts";
import { getSideVersion } from "../server/bench-cluster.ts";
import { renderPage } from "./performance-page.ts";
import { PARTS, type Recording } from "./recording.ts";

const FILE = repoPath("docs/performance.json");
const PEERS = ["tools", "redis", "postgres", "libraries", "keyv", "etcd-3.7", "etcdutl"];
const { values: flags } = parseArgs({ options: { reset: { type: "boolean" }, render: { type: "boolean" } } });

function startRecording(): Recording {
  const directory = temporaryDirectory();
  const syncMs = median(Array.from({ length: 21 }, () => measureFsyncMs(directory)!)).toFixed(2);
  return {
    ...identifyShippedCode(),
    commit: git("rev-parse", "--short=10", "HEAD"),
    date: new Date().toISOString().slice(0, 10),
    machine:
      `Node.js ${process.versions.node} and ${availableParallelism()} cores (${cpus()[0]!.model.trim()}), ` +
      `with a disk that syncs in ${syncMs} ms`,
    peers: {
      "hashicorp/raft": /hashicorp\/raft v(\S+)/.exec(readText("bench/machines/hashicorp/go.mod"))![1]!,
      Redis: redisVersion()!,
      etcd: getSideVersion({ name: "etcd", program: process.env["NEWEST_ETCD"]! }),
      BullMQ: (JSON.parse(readText("node_modules/bullmq/package.json")) as { readonly version: string }).version,
    },
    parts: {},
  };
}

async function record(previous: Recording | undefined): Promise<Recording> {
  execFileSync("bash", ["scripts/install-peers.sh", ...PEERS], { cwd: ROOT, stdio: "inherit" });
  Object.assign(process.env, peerEnvironment());
  let recording = previous ?? startRecording();
  const output = path.join(temporaryDirectory(), "results.json");
  for (const part of PARTS.filter((each) => !(each in recording.parts))) {
    if (recording.source !== identifyShippedCode().source) throw new Error("the shipped code has changed; use --reset");
    execFileSync(process.execPath, ["scripts/run.mjs", ...part.split(" "), "--json", output], { cwd: ROOT, stdio: "inherit" });
    const shorten = (_: string, value: unknown): unknown => (typeof value === "number" ? Number(value.toPrecision(4)) : value);
    const { series } = JSON.parse(readText(output), shorten) as { readonly series: Series };
    recording = { ...recording, parts: { ...recording.parts, [part]: series } };
    // One line per list of turns.
    writeFileSync(
      FILE,
      `${JSON.stringify(recording, undefined, 2).replaceAll(/\[[^\]]*\]/g, (list) => list.replaceAll(/\s/g, ""))}\n`,
    );
  }
  return recording;
}

const recorded = flags.reset === true || !existsSync(FILE) ? undefined : (JSON.parse(readText(FILE)) as Recording);
const { markdown, charts } = renderPage(flags.render === true ? recorded! : await record(recorded));
writeFileSync(repoPath("docs/performance.md"), markdown);
mkdirSync(repoPath("docs/charts"), { recursive: true });
for (const [name, render] of charts) writeFileSync(repoPath(`docs/charts/${name}.svg`), render());
