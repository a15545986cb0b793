/** The parts of the campaign, in the order in which they run. */
import { existsSync, readdirSync } from "node:fs";
import { CONTENDED_LIMIT } from "../chaos/soak/replica-load.ts";
import { OMITTED_ISSUES, SCENARIOS } from "../simulation/etcd-bugs/scenarios.ts";
import { PROFILES } from "../simulation/profiles.ts";
import { repoPath, readText } from "../support/paths.ts";
import { runSeeds, runSoak, runTestCommand, runTests, type BatchOptions } from "./batches.ts";
import type { Outcome, Span } from "./results.ts";
import { SIMULATOR_FAULTS } from "./simulator-faults.ts";

/** `seed` is that of the first unit. */
type SeededSpan = Span & { readonly seed: number };

export interface Part {
  readonly name: string;
  readonly title: string;
  readonly description: string;
  readonly units: string;
  /** The number of units in the full campaign. */
  readonly size: number;
  /** Default: 1. */
  readonly batchSize?: number;
  /** Whether its batches use the same ports, and so must not overlap. */
  readonly isSerial?: boolean;
  /** Whether its batches use the ports of every slot, and so run after all others. */
  readonly runsAlone?: boolean;
  readonly peers?: readonly string[];
  /** Selects and names the fault counters. Default: all, as they were recorded. */
  readonly faultLabels?: Readonly<Record<string, string>>;
  versions?(): readonly string[];
  command(span: SeededSpan): string;
  run(span: SeededSpan, options: BatchOptions): Promise<Outcome | undefined>;
}

const ETCD_SHARDS = 16;
const SEEDS_PER_PROFILE = 20;
const SEEDS_PER_SCENARIO = 10;
const PROFILE_NAMES = Object.keys(PROFILES);
/** The label, and the arguments of `npm test`. */
const PLATFORM_RUNS = [
  ["macOS, imitated: core and process tests", "--platforms", "macos"],
  ["macOS, imitated: quick tier", "--platforms", "macos", "--quick"],
  ["Windows, on Wine: core and process tests", "--platforms", "windows"],
  ["Windows, on Wine: quick tier", "--platforms", "windows", "--quick"],
  ["musl: core and process tests", "--platforms", "musl"],
  ["ARM64, on QEMU: core tests", "--platforms", "arm64"],
  ["Node.js 22: quick tier", "--nodes", "22"],
  ["Node.js 24: quick tier", "--nodes", "24"],
  ["Node.js 26: quick tier", "--nodes", "26"],
] as const;

/** Returns the first version number after a dependency's name in the file that pins it. */
const pinned = (file: string, name: string): string => /\d+\.\d+\.\d+/.exec(readText(file).split(name)[1]!)![0];
const issueLink = (issue: number): string => `[#${issue}](https://github.com/etcd-io/etcd/issues/${issue})`;
/** Returns a shell command that runs `command` for each value of `$i`. */
const forEach = (first: number, count: number, command: string): string =>
  count === 1
    ? command.replace("$i", String(first))
    : `for i in $(seq ${first} ${first + count - 1}); do ${command} || break; done`;

function pythonVersions(): readonly string[] {
  const directory = repoPath(".peers/python");
  return (existsSync(directory) ? readdirSync(directory, { recursive: true, encoding: "utf8" }) : []).flatMap((file) => {
    const match = /(?<!lib64.*)\/(etcd3|etcd3_py|patroni)-([\d.]+)\.dist-info$/.exec(file);
    return match === null ? [] : [`${match[1]} (Python) ${match[2]}`];
  });
}

function testFiles(
  files: readonly string[],
  {
    hasScenarios = false,
    ...counting
  }: { readonly passed?: string; readonly controls?: RegExp; readonly hasScenarios?: boolean } = {},
): Pick<Part, "units" | "size" | "command" | "run"> {
  const seedsOf = (seed: number): string => `${seed}-${seed + SEEDS_PER_SCENARIO - 1}`;
  return {
    units: "test files",
    size: files.length,
    // All files get the same seeds, so that one command repeats several.
    command: ({ from, count, seed }) =>
      `${hasScenarios ? `D_ENGINE_SEEDS=${seedsOf(seed - from)} ` : ""}npm test -- --tier all ${files.slice(from, from + count).join(" ")}`,
    run: ({ from, seed }, options) =>
      runTests(
        { file: files[from]!, environment: hasScenarios ? { D_ENGINE_SEEDS: seedsOf(seed - from) } : {}, ...counting },
        options,
      ),
  };
}

export const PARTS: readonly Part[] = [
  {
    name: "soak",
    title: "Soak",
    description: `Three replicas of an application run for two hours, each in a cgroup of 512 MiB, with default settings. They find each other through an S3 server in
memory that takes 30 ms per request, and keep an encrypted backup there. Together they start about 100 jobs, locks, rate-limit hits and broadcasts
of each kind per second. Every three minutes, replica 2 or 3 is killed and replaced after five seconds: as leader or follower, with or without its disk.
Replica 1 is spared, because a restart would hide a leak.

Every acknowledged job must run, and a kill can make it run again. Every tenth job increments a counter as it completes, and the total must be exact, also in
the restored backup. Holds of a lock must not overlap, and a contended key must stay within ${CONTENDED_LIMIT.max} hits per ${CONTENDED_LIMIT.windowMs / 1_000} s. A subscriber may miss messages only if it is
notified of a gap. Other parts of the campaign share the two cores.`,
    units: "runs",
    size: 1,
    command: () => "npm run soak",
    run: (_, options) => runSoak(options),
  },
  {
    name: "simulator",
    title: "Fresh simulator seeds",
    description: `The [simulator](guides/testing.md) runs the shipped code in virtual time, so a seed reproduces a run exactly on the same commit. The first
seed is drawn at random. Every history is checked for linearizability by its revisions. A second check searches for a valid order on each key,
and is inconclusive if it reaches its step limit.`,
    units: "seeds",
    size: 3_000,
    batchSize: 50,
    faultLabels: SIMULATOR_FAULTS,
    command: ({ seed, count }) => `npm run sim -- --from ${seed} --seeds ${count} --all`,
    run: runSeeds,
  },
  {
    name: "profiles",
    title: "Fault profiles",
    description: `Each profile concentrates the simulator on one kind of fault or load, such as queues, backups or permissions, and runs ${SEEDS_PER_PROFILE} fresh seeds.
Only a profile removes members. The seeds above change their roles, and replace those that have lost their disks.`,
    units: "profiles",
    size: PROFILE_NAMES.length,
    faultLabels: SIMULATOR_FAULTS,
    command: ({ from, count, seed }) =>
      `for p in ${PROFILE_NAMES.slice(from, from + count).join(" ")}; do npm run sim -- --from ${seed - from} --seeds ${SEEDS_PER_PROFILE} --profile $p --all; done`,
    run: ({ from, seed }, options) =>
      runSeeds({ seed: seed - from, count: SEEDS_PER_PROFILE, profile: PROFILE_NAMES[from]! }, options),
  },
  {
    name: "mutants",
    title: "Simulator mutants",
    description:
      "The simulator must detect each mutant. These runs use seeds and fault profiles that were chosen for the mutant, not fresh ones.",
    ...testFiles(["simulation/permissions.simulation", "simulation/mutants.simulation"], {
      controls: /^(?!the simulator detects the mutant)/,
    }),
  },
  {
    name: "queues",
    title: "Queues, rate limits and channels",
    description: `Queues are compared with a reference model, and their decoders are fuzzed. They run through a simulated day, as do rate limiters, and on real processes that
are killed, paused and partitioned. The scenarios of backups, restores and channels each run with ${SEEDS_PER_SCENARIO} fresh seeds.`,
    peers: ["tools"],
    ...testFiles(
      [
        "queue-model.simulation",
        "simulation/queues.simulation",
        "soak/queue.simulation",
        "soak/rate-limiter.simulation",
        "chaos/queue.simulation",
        "simulation/channels.simulation",
      ],
      { passed: "tests passed", hasScenarios: true },
    ),
  },
  {
    name: "pairs",
    title: "Two replicas and discovery",
    description: `Simulated deployments fail over between two replicas, scale to zero, seal their backup and recover, each scenario with ${SEEDS_PER_SCENARIO} fresh seeds.
Spin searches our models of the tiebreaker and of the lease in the bucket exhaustively, within small bounds: at most three members, four terms and
two membership changes. About a quarter of the mutants are in those models, not in the shipped code.`,
    peers: ["spin"],
    ...testFiles(["availability.simulation", "simulation/discovery.simulation", "sealing.simulation", "models/models.interop"], {
      passed: "tests passed",
      hasScenarios: true,
    }),
  },
  {
    name: "orchestrator",
    title: "The orchestrator model",
    description: `A model of an orchestrator deploys, scales and kills simulated replicas, among crash loops, partitions and bucket outages. No deployment may have two
serving clusters, lack an acknowledged write, or need an operator without cause.`,
    units: "seeds",
    size: 1_000,
    batchSize: 100,
    command: ({ seed, count }) => `D_ENGINE_SEEDS=${seed}-${seed + count - 1} npm test -- --tier simulation orchestrator`,
    run: ({ seed, count }, options) =>
      runTests({ file: "orchestrator.simulation", environment: { D_ENGINE_SEEDS: `${seed}-${seed + count - 1}` } }, options),
  },
  {
    name: "pair-chaos",
    title: "A pair of real processes",
    description: `Two replicas with default settings run behind proxies, with up to three faults per round: kills, pauses, partitions, one-way faults, bucket
outages, late claims, restarts, cloned disks, and a bucket that converges late. Each round checks acknowledged writes, reads, fencing tokens, readiness and
the return to service. It may need an operator only if its recorded facts match an exception of the guarantees. A seed reproduces the faults, but not the timing.`,
    units: "rounds",
    size: 200,
    batchSize: 10,
    command: ({ seed, count }) => `npm run chaos -- --pair --seed ${seed} --rounds ${count}`,
    run: ({ seed, count }, options) =>
      runTests(
        { file: "pair/rounds.serial.simulation", environment: { D_ENGINE_SEEDS: `${seed}-${seed + count - 1}` } },
        options,
      ),
  },
  {
    name: "interleavings",
    title: "Thread interleavings",
    description: `The simulator has one thread. A model checker therefore runs the shipped code of a read from shared memory against a concurrent write,
in every interleaving with up to a fixed number of races.`,
    ...testFiles(["shared-reader.interleavings.test", "shared-reader.interleavings.simulation"]),
  },
  {
    name: "etcd-bugs",
    title: "Bugs from etcd's track record",
    description: `etcd lists its correctness bugs in \`tests/robustness/README.md\`. Each test recreates the situation of one on a simulated cluster,
through the embedded API. It passes only if it also detects a mutant.

| etcd issue | Test |
| --- | --- |
${SCENARIOS.map(({ issue, name }) => `| ${issueLink(issue)} | ${name} |`).join("\n")}
| ${OMITTED_ISSUES.map((issue) => `#${issue}`).join(", ")} | Omitted. These are panics in etcd, for which it lists no reproduction. |`,
    ...testFiles(["etcd-bugs.simulation"], { passed: "tests passed" }),
  },
  {
    name: "etcd-tests",
    title: "etcd's end-to-end tests",
    description: `etcd's \`tests/e2e\` and \`tests/common\` start d-engine in place of etcd. The known failures are not run;
[the compatibility page](compatibility.md#etcds-end-to-end-tests) gives the reason for each.`,
    units: "shards",
    size: ETCD_SHARDS,
    isSerial: true,
    peers: ["etcd-3.7", "etcdutl", "etcd-tests"],
    versions: () => [`etcd ${pinned("test/interop/peers/etcd/go.mod", "etcd/server/v3 ")}`],
    command: ({ from, count }) =>
      forEach(
        from + 1,
        count,
        `D_ENGINE_ETCD_TESTS=. D_ENGINE_ETCD_SHARD=$i/${ETCD_SHARDS} npm test -- --tier interop etcd-tests`,
      ),
    run: ({ from }, options) =>
      runTests(
        {
          file: "etcd-tests.interop",
          environment: { D_ENGINE_ETCD_TESTS: ".", D_ENGINE_ETCD_SHARD: `${from + 1}/${ETCD_SHARDS}` },
        },
        options,
      ),
  },
  {
    name: "kubernetes",
    title: "Kubernetes' storage tests",
    description: `The API server's storage tests start d-engine in place of etcd. Two known failures are not run. \`TestCompact\` expects a new server's
first write within 100 ms, which a busy machine can miss. \`TestWatch/WatchFromZero\` expects an error from a watch that
[d-engine can serve](compatibility.md#history-and-watches).`,
    peers: ["kubernetes"],
    versions: () => [`k8s.io/apiserver ${pinned("scripts/install-peers.sh", "k8s.io/apiserver@")}`],
    ...testFiles(["server/kubernetes.interop"]),
  },
  {
    name: "libraries",
    title: "Client libraries' own tests",
    description: `The integration tests of three Python libraries run against three members: aetcd and etcd3 over gRPC, and etcd3gw over the JSON gateway.
[The compatibility page](compatibility.md#client-libraries-own-tests) gives the reason for each failure, and any other failure fails the run.`,
    peers: ["etcd-3.4", "py-suites"],
    versions: () => ["aetcd", "etcd3", "etcd3gw"].map((name) => `${name} ${pinned("scripts/install-peers.sh", `${name}==`)}`),
    ...testFiles(["client-suites.interop"]),
  },
  {
    name: "clients",
    title: "Programs that use client libraries",
    description: `These tests drive client libraries for Node.js, Go, Python, Java and Rust, and Patroni. They are our own programs, not the libraries'
test suites. Their control runs against a real etcd are not counted.`,
    peers: ["etcd-3.4", "go-clients", "python", "java", "rust"],
    versions: () => [
      `etcd3 (npm) ${pinned("package.json", '"etcd3"')}`,
      `clientv3 ${pinned("test/interop/peers/go/go.mod", "etcd/client/v3 ")}`,
      `jetcd ${pinned("test/interop/peers/java/pom.xml", "jetcd-core")}`,
      `d-engine-client ${pinned("test/interop/peers/rust/Cargo.toml", "d-engine-client")}`,
      ...pythonVersions(),
    ],
    ...testFiles(["server/etcd3.interop", "go-client.interop", "language-clients.interop"], {
      passed: "tests passed",
      controls: /hold for etcd|: etcd$/,
    }),
  },
  {
    name: "robustness",
    title: "etcd's robustness suite",
    description: `Each round runs one of the suite's workloads against three processes, while our harness injects one fault. A round passes only if all of
the suite's validators succeed: linearizability, the watch guarantees, reads of past revisions, and equal hashes on all members.
A validator that times out fails the round. The first round also checks doctored histories and diverged servers.

The setup differs from etcd's. Every round uses the medium load profile, of up to 200 requests per second, with a request timeout of 5 s instead of
200 ms. It requires 60 revisions before and after the fault instead of a minimum throughput. The clusters keep their whole log, from which one member
supplies the persisted requests. To shorten the search, failed writes are first resolved against that log, and each operation's interval is narrowed to what its revision implies.`,
    units: "rounds",
    size: 200,
    peers: ["robustness"],
    versions: () => [`etcd ${pinned("test/interop/robustness/driver/go.mod", "etcd/tests/v3 ")}`],
    command: ({ from, count }) =>
      forEach(from + 1, count, "D_ENGINE_ROBUSTNESS_FROM=$i D_ENGINE_ROBUSTNESS_ROUNDS=1 npm test -- --tier interop robustness"),
    run: ({ from }, options) =>
      runTests(
        {
          file: "robustness.interop",
          environment: { D_ENGINE_ROBUSTNESS_FROM: from + 1, D_ENGINE_ROBUSTNESS_ROUNDS: 1 },
          passed: "rounds passed",
        },
        options,
      ),
  },
  {
    name: "porcupine",
    title: "Chaos histories checked by Porcupine",
    description: `Each history covers 30 seconds of process, network, disk and membership faults in a real cluster. After our own checkers,
[Porcupine](https://github.com/anishathalye/porcupine) checks its reads, writes, ranges and transactions for linearizability against a model that
we wrote, and must reject doctored copies. It is not given watches, eventual reads, leased keys, or failed calls that had no effect.
A seed reproduces the faults, but not the timing.`,
    units: "histories",
    size: 50,
    peers: ["tools", "porcupine"],
    versions: () => [`Porcupine ${pinned("test/interop/porcupine/checker/go.mod", "/porcupine ")}`],
    command: ({ seed, count }) => forEach(seed, count, "D_ENGINE_CHAOS_SEED=$i npm test -- --tier interop porcupine"),
    run: ({ seed }, options) => runTests({ file: "porcupine.interop", environment: { D_ENGINE_CHAOS_SEED: seed } }, options),
  },
  {
    name: "platforms",
    title: "Platforms",
    description: `[The platforms page](platforms.md) says what each emulation covers, and what it cannot. The figures count the tests that passed, and leave out
those that do not apply to a platform. Windows, musl and ARM64 use Node.js 24; the version below is the host's.`,
    units: "runs",
    size: PLATFORM_RUNS.length,
    runsAlone: true,
    command: ({ from, count }) =>
      PLATFORM_RUNS.slice(from, from + count)
        .map(([, ...args]) => `npm test -- ${args.join(" ")}`)
        .join(" && "),
    run: ({ from }, options) => runTestCommand(["test", ...PLATFORM_RUNS[from]!.slice(1)], PLATFORM_RUNS[from]![0], options),
  },
];
