// The commands of the npm scripts. They work in a fresh clone: each first installs from package-lock.json and builds,
// logging each step to stderr. So this file imports no dependency statically.
import { existsSync } from "node:fs";
import path from "node:path";
import { build, install, root, runNode } from "./prepare.ts";
import { TIERS, type Tier } from "./tiers.ts";

const usage = `usage: node scripts/run.mjs COMMAND [ARGUMENTS]

  start [OPTIONS]       runs d-engine serve, with its data in ./data
  dev [OPTIONS]         runs d-engine dev, a temporary cluster; --demo fills its dashboard
  demo                  runs three nodes, kills the leader, and shows that no write is lost
  service               runs an example web application on three replicas
  build [PRODUCT]       bundles the package into dist/, and then creates one of:
      api                 the report of the public API
      reference           the generated pages, in docs/reference
      executable          the CLI and this Node.js as one file, in release/
      site                the documentation site, in site/dist
      fixtures            this version's data directory, snapshot file and backup, in test/fixtures
  site [OPTIONS]        builds the documentation site and serves it: --port N
  test [WORD...]        the quick tests, or those that the first option selects:
      --tier TIER         ${Object.keys(TIERS).join(", ")}, a comma-separated list, or all
      --coverage          all tiers, and a list of the code that they do not reach
      --platforms         emulated macOS, Windows, musl and ARM64: see --help
  check [NAME...]       static checks: types, lint, layers, format, dead code, api, reference, package
  sim [ARGUMENTS]       the simulator: --seeds N, --from S, --seed S
  chaos [ARGUMENTS]     clusters of processes with faults: --minutes N, --seed S
  soak [ARGUMENTS]      three replicas in 512 MiB each, under load and killed every three minutes: --minutes N
  evidence [ARGUMENTS]  the correctness campaign, which writes evidence/report.md: --profile full, --only PARTS, --minutes N
  bench [ARGUMENTS]     the benchmark (--quick, --json FILE, ...), or one of:
      rpc [N] [S]         the gRPC layer compared with grpc-js and node:http2: N rounds of S seconds
      etcd                the server compared with a real etcd: --quick, --against DIRECTORY, --only ROWS, --json FILE
      page                records the benchmarks of docs/performance.md, and renders it: --reset, --render
      trials              power cuts and paused leaders: --writes N, --pauses N
`;

/** Commands that just run a program. */
const programs: Readonly<Record<string, string>> = {
  start: "dist/cli/main.js",
  dev: "dist/cli/main.js",
  demo: "examples/demo/main.ts",
  service: "examples/service/main.ts",
  "build executable": "scripts/executable/build.ts",
  "build reference": "scripts/reference/main.ts",
  "build fixtures": "test/fixtures/main.ts",
  sim: "test/simulation/cli.ts",
  chaos: "test/chaos/main.ts",
  soak: "test/chaos/soak/main.ts",
  evidence: "test/evidence/main.ts",
  bench: "bench/main.ts",
  "bench rpc": "bench/rpc/bench.ts",
  "bench etcd": "bench/server/etcd.ts",
  "bench page": "bench/page/main.ts",
  "bench trials": "bench/server/trials.ts",
};
const cliCommands: Readonly<Record<string, readonly string[]>> = { start: ["serve"], dev: ["dev"] };

/** The other commands. Each resolves to its exit status. */
const actions: Readonly<Record<string, (args: string[]) => number | Promise<number>>> = {
  build: (args) => (args.length === 0 ? 0 : printUsage()),
  "build api": async () => {
    (await import("./api-report.ts")).writeApiReport(root);
    return 0;
  },
  "build site": async () => (await import("./site.ts")).site(undefined),
  site: async (args) => (await import("./site.ts")).site(args),
  test: (args) => test("quick", args),
  "test --tier": ([tiers = "", ...args]) => test(tiers, args),
  "test --coverage": async (args) => (await import("./coverage.ts")).withCoverage((preload) => test("all", args, [preload])),
  "test --platforms": async (args) => (await import("./platforms.ts")).testOnPlatforms(args),
  check: async (args) => (await import("./check.ts")).check(args),
};

function printUsage(): number {
  process.stderr.write(usage);
  return 2;
}

/** Returns undefined if a name is unknown. */
function parseTiers(list: string): readonly Tier[] | undefined {
  const names = list === "all" ? Object.keys(TIERS) : list.split(",");
  return names.every((name): name is Tier => Object.hasOwn(TIERS, name)) ? names : undefined;
}

async function test(list: string, args: string[], preloads: readonly string[] = []): Promise<number> {
  const tiers = parseTiers(list);
  if (tiers !== undefined) return (await import("./test.ts")).test(tiers, args, preloads);
  process.stderr.write(`--tier must be all, or some of ${Object.keys(TIERS).join(", ")}; got "${list}"\n`);
  return 2;
}

/**
 * npm runs the script `dependencies` after it has changed node_modules, which it also does in the clone of a git dependency.
 * `prepare` would build there too, but counts as an install script, about which npm would warn every user of the tarball.
 */
async function buildAfterInstall(): Promise<number> {
  const hasDevDependencies = existsSync(path.join(root, "node_modules/rolldown"));
  return !hasDevDependencies || (await build()) ? 0 : 1;
}

async function main(words: readonly string[]): Promise<number> {
  if (words[0] === "dependencies") return await buildAfterInstall();
  const isKnown = (name: string): boolean => Object.hasOwn(actions, name) || Object.hasOwn(programs, name);
  const command = [2, 1].map((count) => words.slice(0, count).join(" ")).find(isKnown);
  if (command === undefined) return printUsage();
  const args = words.slice(command.split(" ").length);
  await install();
  if (!(await build())) return 1;
  return await (actions[command]?.(args) ??
    runNode(path.join(root, programs[command]!), [...(cliCommands[command] ?? []), ...args]));
}

process.exitCode = await main(process.argv.slice(2));
