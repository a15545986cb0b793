// Entry point of `npm start`, `npm test` and the other npm scripts. Works in a fresh clone: it
// first installs from package-lock.json and compiles, logging each step to stderr.
//
// Plain JavaScript without dependencies, because it runs before they are installed.
import path from "node:path";
import { build, install, root, runNode } from "./prepare.mjs";
import { TIERS } from "./tiers.mjs";

const usage = `usage: node scripts/run.mjs COMMAND [ARGUMENTS]

  start [OPTIONS]       runs d-engine serve, with its data in ./data
  dev [OPTIONS]         runs d-engine dev, a temporary cluster; --demo fills its dashboard
  demo                  runs three nodes, kills the leader, and shows that no write is lost
  service               runs an example web application on three replicas
  build                 compiles into build/ and bundles the package into dist/
  site [OPTIONS]        builds the documentation site and serves it: --port N
  site:build            builds the documentation site into site/dist
  test TIER [WORD...]   the tests of a tier: quick, integration, simulation, interop, a comma-separated list, or all
  coverage [WORD...]    the tests of all tiers, and a list of the code that they do not reach
  check [NAME...]       static checks: types, lint, layers, format, dead code, api, package
  api                   regenerates the report of the public API
  fixtures              adds the data directory, snapshot file and backup of this version to test/fixtures
  sim [ARGUMENTS]       the simulator: --seeds N, --from S, --seed S
  chaos [ARGUMENTS]     clusters of processes with faults: --minutes N, --seed S
  soak [ARGUMENTS]      three replicas in 512 MiB each, under load and killed every three minutes: --minutes N
  evidence [ARGUMENTS]  the correctness campaign, which writes docs/evidence.md: --only PARTS, --minutes N
  bench [ARGUMENTS]     the benchmark: --quick, --json FILE, ...
  bench:rpc [N] [S]     the gRPC layer compared with grpc-js and node:http2: N rounds of S seconds
  bench:etcd [ARGUMENTS] the server compared with a real etcd: --quick, --against DIRECTORY, --only ROWS, --json FILE
  bench:page [OPTIONS]  records the benchmarks of docs/performance.md, and renders it: --reset, --render
  trials [ARGUMENTS]    power cuts and paused leaders: --writes N, --pauses N
  nodes [VERSION...]    the quick tests on other versions of Node.js (default 22 24 26)
  platforms [ARGUMENTS] tests on emulated macOS, Windows, musl and ARM64: see --help
`;

/** Commands that just run a compiled program. */
const programs = {
  start: "dist/cli/main.js",
  dev: "dist/cli/main.js",
  demo: "build/examples/demo/main.js",
  service: "build/examples/service/main.js",
  fixtures: "build/test/fixtures/main.js",
  sim: "build/test/simulation/cli.js",
  chaos: "build/test/chaos/main.js",
  soak: "build/test/chaos/soak/main.js",
  evidence: "build/test/evidence/main.js",
  bench: "build/bench/main.js",
  "bench:rpc": "build/bench/rpc/bench.js",
  "bench:etcd": "build/bench/server/etcd.js",
  "bench:page": "build/bench/page/main.js",
  trials: "build/bench/server/trials.js",
};
const cliCommands = { start: ["serve"], dev: ["dev"] };

async function main(command, args) {
  const tiers = Object.keys(TIERS).filter((tier) => args[0]?.split(",").includes(tier) || args[0] === "all");
  if (
    !["build", "test", "coverage", "check", "api", "nodes", "platforms", "site", "site:build", ...Object.keys(programs)].includes(
      command,
    ) ||
    (command === "test" && tiers.length === 0)
  ) {
    process.stderr.write(usage);
    return 2;
  }
  await install();
  if (command === "check") return (await import("./check.mjs")).check(args);
  const built = await build();
  // Test results mean little after a failed build, but a previously compiled program may still be
  // useful.
  if (!built && command !== "start" && command !== "demo") return 1;
  if (command === "api") (await import("./api-report.mjs")).writeApiReport(root);
  if (command === "build" || command === "api") return 0;
  if (command === "test") return (await import("./test.mjs")).test(tiers, args.slice(1));
  if (command === "coverage")
    return (await import("./coverage.mjs")).withCoverage(async () => (await import("./test.mjs")).test(Object.keys(TIERS), args));
  if (command.startsWith("site")) return (await import("./site.mjs")).site(command === "site" ? args : undefined);
  if (command === "platforms") return (await import("./platforms.mjs")).testOnPlatforms(args);
  if (command === "nodes") return (await import("./nodes.mjs")).testOnOtherNodes(args);
  return runNode(path.join(root, programs[command]), [...(cliCommands[command] ?? []), ...args]);
}

process.exitCode = await main(process.argv[2], process.argv.slice(3));
