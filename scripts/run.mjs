// Entry point of `npm start`, `npm test` and the other npm scripts. Works in a fresh clone: it
// first installs from package-lock.json and compiles, logging each step to stderr.
//
// Plain JavaScript without dependencies, because it runs before they are installed.
import path from "node:path";
import { build, buildPackage, install, root, runNode } from "./prepare.mjs";
import { NODE_MAJOR, runOnCurrentNode } from "./current-node.mjs";
import { TIERS } from "./tiers.mjs";

const usage = `usage: node scripts/run.mjs COMMAND [ARGUMENTS]

  start [OPTIONS]       runs d-engine serve, with its data in ./data
  dev [OPTIONS]         runs d-engine dev, a temporary cluster; --demo fills its dashboard
  demo                  runs three nodes, kills the leader, and shows that no write is lost
  service               runs an example web application on three replicas
  build [PRODUCT]       compiles into build/ and bundles the package into dist/, and then creates one of:
      api                 the report of the public API
      executable          the CLI and this Node.js as one file, in release/
      site                the documentation site, in site/dist
      fixtures            this version's data directory, snapshot file and backup, in test/fixtures
  build package         creates dist/ alone, without tests, as npm pack does
  site [OPTIONS]        builds the documentation site and serves it: --port N
  test [WORD...]        the quick tests, or those that the first option selects:
      --tier TIER         ${Object.keys(TIERS).join(", ")}, a comma-separated list, or all
      --coverage          all tiers, and a list of the code that they do not reach
      --nodes [VERSION]   the quick tests on other versions of Node.js (default 22 24 26)
      --platforms         emulated macOS, Windows, musl and ARM64: see --help
  check [NAME...]       static checks: types, lint, layers, format, dead code, api, package
  sim [ARGUMENTS]       the simulator: --seeds N, --from S, --seed S
  chaos [ARGUMENTS]     clusters of processes with faults: --minutes N, --seed S
  soak [ARGUMENTS]      three replicas in 512 MiB each, under load and killed every three minutes: --minutes N
  evidence [ARGUMENTS]  the correctness campaign, which writes docs/evidence.md: --profile full, --only PARTS, --minutes N
  bench [ARGUMENTS]     the benchmark (--quick, --json FILE, ...), or one of:
      rpc [N] [S]         the gRPC layer compared with grpc-js and node:http2: N rounds of S seconds
      etcd                the server compared with a real etcd: --quick, --against DIRECTORY, --only ROWS, --json FILE
      page                records the benchmarks of docs/performance.md, and renders it: --reset, --render
      trials              power cuts and paused leaders: --writes N, --pauses N

The longer tiers, sim, chaos, soak, evidence and bench run on Node.js ${NODE_MAJOR} or later, which they install if necessary.
`;

/** Commands that just run a compiled program. */
const programs = {
  start: "dist/cli/main.js",
  dev: "dist/cli/main.js",
  demo: "build/examples/demo/main.js",
  service: "build/examples/service/main.js",
  "build executable": "scripts/executable/build.mjs",
  "build fixtures": "build/test/fixtures/main.js",
  sim: "build/test/simulation/cli.js",
  chaos: "build/test/chaos/main.js",
  soak: "build/test/chaos/soak/main.js",
  evidence: "build/test/evidence/main.js",
  bench: "build/bench/main.js",
  "bench rpc": "build/bench/rpc/bench.js",
  "bench etcd": "build/bench/server/etcd.js",
  "bench page": "build/bench/page/main.js",
  "bench trials": "build/bench/server/trials.js",
};
const cliCommands = { start: ["serve"], dev: ["dev"] };

/** The other commands. Each resolves to its exit status. */
const actions = {
  build: (args) => (args.length === 0 ? 0 : printUsage()),
  "build api": async () => (await import("./api-report.mjs")).writeApiReport(root) ?? 0,
  "build package": async () => ((await buildPackage()) ? 0 : 1),
  "build site": async () => (await import("./site.mjs")).site(undefined),
  site: async (args) => (await import("./site.mjs")).site(args),
  test: (args) => test("quick", args),
  "test --tier": ([tiers = "", ...args]) => test(tiers, args),
  "test --coverage": async (args) => (await import("./coverage.mjs")).withCoverage(() => test("all", args)),
  "test --nodes": async (args) => (await import("./nodes.mjs")).testOnOtherNodes(args),
  "test --platforms": async (args) => (await import("./platforms.mjs")).testOnPlatforms(args),
  check: async (args) => (await import("./check.mjs")).check(args),
};

/** Returns whether a command runs more than the quick tests. */
function isLongRun(command, args) {
  if (args.includes("--help")) return false;
  if (command === "test --tier") return parseTiers(args[0])?.some((tier) => tier !== "quick") === true;
  return ["test --coverage", "test --platforms"].includes(command) || /^(?:sim|chaos|soak|evidence|bench)\b/.test(command);
}

function printUsage() {
  process.stderr.write(usage);
  return 2;
}

/** Returns undefined if a name is unknown. */
function parseTiers(list = "") {
  const names = list === "all" ? Object.keys(TIERS) : list.split(",");
  return names.every((name) => Object.hasOwn(TIERS, name)) ? names : undefined;
}

async function test(list, args) {
  const tiers = parseTiers(list);
  if (tiers !== undefined) return (await import("./test.mjs")).test(tiers, args);
  process.stderr.write(`--tier must be all, or some of ${Object.keys(TIERS).join(", ")}; got "${list}"
`);
  return 2;
}

async function main(words) {
  const isKnown = (name) => Object.hasOwn(actions, name) || Object.hasOwn(programs, name);
  const command = [words.slice(0, 2).join(" "), words[0]].find(isKnown);
  if (command === undefined) return printUsage();
  const args = words.slice(command.split(" ").length);
  if (isLongRun(command, args) && Number.parseInt(process.versions.node) < NODE_MAJOR) return runOnCurrentNode(words);
  await install();
  // The checks report a failed build themselves. Test results mean little after one, but a previously compiled program may
  // still be useful.
  const buildsItself = command === "check" || command === "build package";
  if (!buildsItself && !(await build()) && command !== "start" && command !== "demo") return 1;
  return await (actions[command]?.(args) ??
    runNode(path.join(root, programs[command]), [...(cliCommands[command] ?? []), ...args]));
}

process.exitCode = await main(process.argv.slice(2));
