/** The parts of the campaign, in the order in which they run. */
import { existsSync, readdirSync } from "node:fs";
import { CONTENDED_LIMIT } from "../chaos/soak/replica-load.ts";
import { OMITTED_ISSUES, SCENARIOS } from "../simulation/etcd-bugs/scenarios.ts";
import { PROFILES } from "../simulation/profiles.ts";
import { repoPath, readText } from "../support/paths.ts";
import {
  runSeeds,
  runSoak,
  runTestCommand,
  runTests,
  TEST_FILES,
  PLATFORM_TESTS,
  type BatchOptions,
  type TestBatch,
} from "./batches.ts";
import { identifyCode, type SourceTree } from "./part-sources.ts";
import type { Outcome, SizeProfile, Span } from "./results.ts";
import { SIMULATOR_FAULTS } from "./simulator-faults.ts";
import { runTier } from "./tier-batch.ts";

/** `seed` is that of the first unit. */
type SeededSpan = Span & { readonly seed: number };

export interface Part {
  readonly name: string;
  readonly title: string;
  /** The same in both profiles. */
  readonly description: string;
  /** Includes the size of a unit, if that depends on the profile. */
  readonly units: string;
  /** The number of units. */
  readonly size: number;
  /** The estimated total duration of its batches in the short profile, on a 2 GHz core. */
  readonly shortSeconds: number;
  /** Its programs, and what they use without naming it. part-sources.ts finds the rest. */
  readonly roots: readonly string[];
  /** Default: 1. */
  readonly batchSize?: number;
  /** Whether its batches use the same ports, and so must not overlap. */
  readonly isSerial?: boolean;
  /** Whether its batches use the ports of every slot or need an idle machine, and so run after all others. */
  readonly runsAlone?: boolean;
  readonly peers?: readonly string[];
  /** Selects and names the fault counters. Default: all, as they were recorded. */
  readonly faultLabels?: Readonly<Record<string, string>>;
  versions?(): readonly string[];
  readonly command: (span: SeededSpan) => string;
  run(span: SeededSpan, options: BatchOptions): Promise<Outcome | undefined>;
}

const ETCD_SHARDS = 16;
/** Twelve minutes include each kind of kill. */
const SOAK_MINUTES = { short: 11, full: 120 };
const SEEDS_PER_PROFILE = { short: 1, full: 20 };
const SEEDS_PER_SCENARIO = { short: 1, full: 10 };
/** Each platform gets two deployments per unit of depth. */
const HOSTING_DEPTH = { short: 1, full: 5 };
const SIMULATOR = "test/simulation/cli.ts";
const PROFILE_NAMES = Object.keys(PROFILES);
/** The label, and the arguments of `npm test`. The short profile has the first three. */
const PLATFORM_RUNS = [
  ["macOS, imitated: core and process tests", "--platforms", "macos"],
  ["Windows, on Wine: core and process tests", "--platforms", "windows"],
  ["musl: core and process tests", "--platforms", "musl"],
  ["ARM64, on QEMU: core tests", "--platforms", "arm64"],
  ["macOS, imitated: quick tier", "--platforms", "macos", "--quick"],
  ["Windows, on Wine: quick tier", "--platforms", "windows", "--quick"],
] as const;

/** Those that use real time come first, because they are the likeliest to fail. */
const TIERS = ["integration", "interop", "chaos", "quick", "simulation", "property"] as const;

const seedRange = (seed: number, count: number): string => `${seed}-${seed + count - 1}`;
const describeSeeds = (count: number): string => `${count} fresh ${count === 1 ? "seed" : "seeds"}`;
/** Returns the test files whose path contains one of the words. */
const findTests = (...words: readonly string[]): string[] =>
  TEST_FILES.map(({ source }) => source).filter((source) => words.some((word) => source.includes(word)));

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

type Batches = Pick<Part, "units" | "size" | "roots" | "command" | "run">;

/** One batch per file. `seeds` is the number of fresh seeds for each of their scenarios. */
function testFiles(
  files: readonly string[],
  { seeds, inputs = [], ...counting }: Pick<TestBatch, "passed" | "controls"> & { seeds?: number; inputs?: string[] } = {},
): Batches {
  // All files get the same seeds, so that one command repeats several.
  const seedsOf = ({ from, seed }: SeededSpan) => (seeds === undefined ? undefined : seedRange(seed - from, seeds));
  return {
    units: seeds === undefined ? "test files" : `test files, with ${describeSeeds(seeds)} per scenario`,
    size: files.length,
    roots: [...findTests(...files), ...inputs],
    command: (span) =>
      [
        "npm test -- --tier all",
        ...files.slice(span.from, span.from + span.count),
        ...(seeds === undefined ? [] : ["--seeds", seedsOf(span)]),
      ].join(" "),
    run: (span, options) => runTests({ file: files[span.from]!, seeds: seedsOf(span), ...counting }, options),
  };
}

/** One unit per seed of a test file. */
function testSeeds(file: string, counting: Pick<TestBatch, "passed" | "controls"> = {}): Omit<Batches, "units" | "size"> {
  return {
    roots: findTests(file),
    command: ({ seed, count }) => `npm test -- --tier all ${file} --seeds ${seedRange(seed, count)}`,
    run: ({ seed, count }, options) => runTests({ file, seeds: seedRange(seed, count), ...counting }, options),
  };
}

const createParts = (profile: SizeProfile): readonly Part[] => [
  {
    name: "soak",
    title: "Soak",
    description: `Three replicas of an application run, each in a cgroup of 512 MiB, with default settings. They find each other through an S3 server in
memory that takes 30 ms per request, and keep an encrypted backup there. Together they start about 100 jobs, locks, rate-limit hits, broadcasts
and Keyv reads of each kind per second, and 33 commands of a state machine, BullMQ jobs and Keyv writes. Those overfill the cache.
Every three minutes, replica 2 or 3 is killed and replaced after five seconds: as leader or follower, with or without its disk.
Replica 1 is spared, because a restart would hide a leak.

Every acknowledged job must run, and a kill can make it run again. Every tenth job increments a counter as it completes, and the total must be exact, also in
the restored backup. Holds of a lock must not overlap, and a contended key must stay within ${CONTENDED_LIMIT.max} hits per ${CONTENDED_LIMIT.windowMs / 1_000} s. A subscriber may miss messages only if it is
notified of a gap. BullMQ must complete each acknowledged job once, and the cache must never return a replaced value.
The machine must apply each acknowledged command once, and have the same state on every replica and in the backup. Only a soak of two hours checks
that memory, disk use and latency level off.

After a kill, workers report the jobs that they take over. Any other error fails the soak, unless a probe outside the replicas shows that the machine, its
disk or the bucket stalled, or that other processes took the CPUs, for at least half of the call's wait.
\`test/evidence/evidence.json\` has a timeline of each incident.`,
    units: `runs of ${SOAK_MINUTES[profile]} minutes`,
    size: 1,
    shortSeconds: 700,
    roots: ["test/chaos/soak/main.ts"],
    runsAlone: true,
    peers: ["keyv"],
    command: () => `npm run soak -- --minutes ${SOAK_MINUTES[profile]}`,
    run: (_, options) => runSoak(SOAK_MINUTES[profile], options),
  },
  {
    name: "simulator",
    title: "Fresh simulator seeds",
    description: `The simulator runs the shipped code in virtual time, so a seed reproduces a run exactly on the same commit. The first
seed is drawn at random. Every history is checked for linearizability by its revisions. A second check searches for a valid order on each key,
and is inconclusive if it reaches its step limit.`,
    units: "seeds",
    size: { short: 40, full: 3_000 }[profile],
    batchSize: { short: 10, full: 50 }[profile],
    shortSeconds: 380,
    roots: [SIMULATOR],
    faultLabels: SIMULATOR_FAULTS,
    command: ({ seed, count }) => `npm run sim -- --from ${seed} --seeds ${count} --all`,
    run: runSeeds,
  },
  {
    name: "profiles",
    title: "Fault profiles",
    description: `Each profile concentrates the simulator on one kind of fault or load, such as queues, backups or permissions.
Only a profile removes members. The seeds above change their roles, and replace those that have lost their disks.`,
    units: `fault profiles, with ${describeSeeds(SEEDS_PER_PROFILE[profile])} each`,
    size: PROFILE_NAMES.length,
    shortSeconds: 780,
    roots: [SIMULATOR],
    faultLabels: SIMULATOR_FAULTS,
    command: ({ from, count, seed }) =>
      `for p in ${PROFILE_NAMES.slice(from, from + count).join(" ")}; ` +
      `do npm run sim -- --from ${seed - from} --seeds ${SEEDS_PER_PROFILE[profile]} --profile $p --all; done`,
    run: ({ from, seed }, options) =>
      runSeeds({ seed: seed - from, count: SEEDS_PER_PROFILE[profile], profile: PROFILE_NAMES[from]! }, options),
  },
  {
    name: "mutants",
    title: "Simulator mutants",
    description:
      "The simulator must detect each mutant. " +
      "These runs use seeds and fault profiles that were chosen for the mutant, not fresh ones.",
    shortSeconds: 330,
    ...testFiles(["simulation/permissions.simulation", "simulation/mutants.simulation"], {
      controls: /^(?!the simulator detects the mutant)/,
    }),
  },
  {
    name: "queues",
    title: "Queues, rate limits and channels",
    description: `Queues are compared with a reference model, and their decoders are fuzzed. They run through a simulated day, as do rate limiters, and on real processes that
are killed, paused and partitioned. Scenarios cover backups, restores and channels. A limiter with a tolerance must keep within it under faults.`,
    shortSeconds: 860,
    peers: ["tools"],
    ...testFiles(
      [
        "queue-model.property",
        "simulation/queues.simulation",
        "soak/queue.simulation",
        "soak/rate-limiter.simulation",
        "window-shares.simulation",
        "chaos/queue.chaos",
        "simulation/channels.simulation",
      ],
      { passed: "tests passed", seeds: SEEDS_PER_SCENARIO[profile] },
    ),
  },
  {
    name: "pairs",
    title: "Two replicas and discovery",
    description: `Simulated deployments fail over between two replicas, scale to zero, seal their backup and recover. They meet copied disks, flawed stores
and private networks, and no two clusters may serve at once.`,
    shortSeconds: 1_320,
    ...testFiles(
      ["availability", "discovery", "sealing", "pair", "split-brain", "stores", "network"].map(
        (name) => `simulation/${name}.simulation`,
      ),
      { passed: "tests passed", seeds: SEEDS_PER_SCENARIO[profile] },
    ),
  },
  {
    name: "incidents",
    title: "Failed starts and lone replicas",
    description: `Simulated replicas die in their first minute, or one after the other, and lose their disks. The next start must serve without an operator, and
with every acknowledged write. Faults hit each step at which a replica begins or ceases to commit through its backup.`,
    shortSeconds: 290,
    ...testFiles(
      ["failed-start", "lone-replica", "lone-store"].map((name) => `simulation/${name}.simulation`),
      { passed: "tests passed", seeds: SEEDS_PER_SCENARIO[profile] },
    ),
  },
  {
    name: "releases",
    title: "Releases and exits",
    description:
      "Simulated replicas of two releases overlap, and either release may be killed. " +
      "A process that exits must release its locks, tasks and jobs.",
    shortSeconds: 170,
    ...testFiles(["simulation/releases.simulation", "simulation/exit.simulation"], {
      passed: "tests passed",
      seeds: SEEDS_PER_SCENARIO[profile],
    }),
  },
  {
    name: "reads",
    title: "Web sessions, read leases and follower commits",
    description: `Under random faults, no replica's local read may miss an acknowledged save or logout. Scenarios and mutants test the read lease, reads that
their own request confirms, and followers that commit by themselves.`,
    shortSeconds: 150,
    ...testFiles(["simulation/web-sessions.simulation", "simulation/reads.simulation", "raft.mutants.property"], {
      passed: "tests passed",
      // The test of sessions needs a few seeds to reach its minimum number of local reads.
      seeds: { short: 3, full: 10 }[profile],
    }),
  },
  {
    name: "models",
    title: "Models checked by Spin",
    description: `Spin searches our models exhaustively, within small bounds: the tiebreaker, a pair's failover, the lease in the bucket, copied disks, regional
buckets, follower commits and read leases. These mutants are in the models, not in the shipped code.`,
    shortSeconds: 410,
    peers: ["spin"],
    ...testFiles(["models/models.interop"], { passed: "tests passed" }),
  },
  {
    name: "orchestrator",
    title: "The orchestrator model",
    description: `A model of an orchestrator deploys, scales and kills simulated replicas, among crash loops, partitions and bucket outages. No deployment may have two
serving clusters, lack an acknowledged write, or need an operator without cause.`,
    units: "seeds",
    size: { short: 12, full: 1_000 }[profile],
    batchSize: 100,
    shortSeconds: 255,
    ...testSeeds("orchestrator.simulation"),
  },
  {
    name: "pair-chaos",
    title: "A pair of real processes",
    description: `Two replicas with default settings run behind proxies, with up to three faults per round: kills, pauses, partitions, one-way faults, bucket
outages, late claims, restarts, cloned disks, and a bucket that converges late. Each round checks acknowledged writes, reads, fencing tokens, readiness and
the return to service. It may need an operator only if its recorded facts match an exception of the guarantees. A seed reproduces the faults, but not the timing.`,
    units: "rounds",
    size: { short: 20, full: 200 }[profile],
    batchSize: 10,
    shortSeconds: 280,
    ...testSeeds("pair/rounds.serial.chaos"),
  },
  {
    name: "postgres",
    title: "A pair on PostgreSQL",
    description:
      "The same pair and checks, with a real PostgreSQL server in place of the bucket. Each round promotes a stale standby.",
    units: "rounds",
    size: { short: 4, full: 60 }[profile],
    batchSize: 10,
    shortSeconds: 100,
    peers: ["postgres"],
    ...testSeeds("postgres-rounds.serial.chaos", { passed: "rounds passed", controls: /^(?!seed )/ }),
  },
  {
    name: "outbox",
    title: "The outbox",
    description:
      "Three replicas add jobs in PostgreSQL transactions, while they and the database are killed. " +
      "Each committed job must be added exactly once, and no other may be.",
    shortSeconds: 250,
    peers: ["postgres"],
    ...testFiles(["chaos/outbox.chaos"], { passed: "tests passed" }),
  },
  {
    name: "upgrades",
    title: "Upgrades",
    description: `Real processes are upgraded from the previous release, one at a time under load, as a pair and as three members, and their backups are restored. No call may
fail, and nothing that was acknowledged may be lost. Other tests add a command, roll back, and crash members meanwhile.`,
    shortSeconds: 430,
    ...testFiles(["release-upgrade.interop", "interop/upgrade.interop", "simulation/upgrade.simulation"], {
      passed: "tests passed",
    }),
  },
  {
    name: "executable",
    title: "The single executable",
    description: "The CLI is built as one file, and runs its commands and clusters without Node.js on the PATH.",
    shortSeconds: 110,
    peers: ["postgres"],
    ...testFiles(findTests("executable"), { passed: "tests passed", inputs: ["scripts/executable/"] }),
  },
  {
    name: "interleavings",
    title: "Thread interleavings",
    description: `The simulator has one thread. A model checker therefore runs the shipped code of a read from shared memory against a concurrent write,
in every interleaving with up to a fixed number of races.`,
    shortSeconds: 890,
    ...testFiles(["shared-reader.interleavings.test", "shared-reader.interleavings.property"]),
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
    shortSeconds: 110,
    ...testFiles(["etcd-bugs.simulation"], { passed: "tests passed" }),
  },
  {
    name: "etcd-tests",
    title: "etcd's end-to-end tests",
    description: `etcd's \`tests/e2e\` and \`tests/common\` start d-engine in place of etcd. The known failures are not run;
docs/reference/etcd-calls.md gives the reason for each.`,
    units: "sixteenths of the suite",
    size: { short: 2, full: ETCD_SHARDS }[profile],
    shortSeconds: 210,
    roots: [...findTests("etcd-tests.interop"), "test/interop/peers/etcd/"],
    isSerial: true,
    peers: ["etcd-3.7", "etcdutl", "etcd-tests"],
    versions: () => [`etcd ${pinned("test/interop/peers/etcd/go.mod", "etcd/server/v3 ")}`],
    command: ({ from, count }) =>
      forEach(from + 1, count, `npm test -- --tier interop etcd-tests --depth 3 --name "shard $i of"`),
    run: ({ from }, options) =>
      runTests(
        {
          file: "etcd-tests.interop",
          depth: 3,
          name: `shard ${from + 1} of`,
        },
        options,
      ),
  },
  {
    name: "kubernetes",
    title: "Kubernetes' storage tests",
    description: `The API server's storage tests start d-engine in place of etcd. Two known failures are not run. \`TestCompact\` expects a new server's
first write within 100 ms, which a busy machine can miss. \`TestWatch/WatchFromZero\` expects an error from a watch that
d-engine can serve.`,
    peers: ["kubernetes"],
    versions: () => [`k8s.io/apiserver ${pinned("scripts/install-peers.sh", "k8s.io/apiserver@")}`],
    shortSeconds: 180,
    ...testFiles(["server/kubernetes.interop"], { inputs: ["test/interop/peers/kubernetes/"] }),
  },
  {
    name: "libraries",
    title: "Client libraries' own tests",
    description: `The integration tests of three Python libraries run against three members: aetcd and etcd3 over gRPC, and etcd3gw over the JSON gateway.
docs/reference/etcd-calls.md gives the reason for each failure, and any other failure fails the run.`,
    peers: ["etcd-3.4", "py-suites"],
    versions: () => ["aetcd", "etcd3", "etcd3gw"].map((name) => `${name} ${pinned("scripts/install-peers.sh", `${name}==`)}`),
    shortSeconds: 210,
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
    shortSeconds: 60,
    ...testFiles(["server/etcd3.interop", "go-client.interop", "language-clients.interop"], {
      inputs: ["test/interop/peers/"],
      passed: "tests passed",
      controls: /hold for etcd|: etcd$/,
    }),
  },
  {
    name: "robustness",
    title: "etcd's robustness suite",
    description: `Each round runs one of the suite's workloads against three \`d-engine serve\` processes, under one of our fault schedules.
A round passes only if all of the suite's validators succeed: linearizability, the watch guarantees, reads of past revisions, and
equal hashes on all members. A validator that times out fails the round. The first round also checks doctored histories and
diverged servers. Three schedules aim at a follower's commit and at a deposed leader's reads. Their rounds are repeated with a
mutant, whose history the suite must prove illegal.

The setup differs from etcd's. Every round uses the medium load profile, of up to 200 requests per second, with a request timeout
of 5 s instead of 200 ms. It requires 60 revisions before and after the fault instead of a minimum throughput. The clusters keep
their whole log, from which one member supplies the persisted requests. To shorten the search, failed writes are first resolved
against that log, and each operation's interval is narrowed to what its revision implies.`,
    units: "rounds",
    // Fourteen rounds include each schedule.
    size: { short: 14, full: 200 }[profile],
    shortSeconds: 190,
    roots: [...findTests("robustness.interop"), "test/interop/robustness/"],
    peers: ["robustness"],
    versions: () => [`etcd ${pinned("test/interop/robustness/driver/go.mod", "etcd/tests/v3 ")}`],
    command: ({ from, count }) => `npm test -- --tier interop robustness --seeds ${seedRange(from + 1, count)}`,
    run: ({ from }, options) =>
      runTests(
        {
          file: "robustness.interop",
          seeds: String(from + 1),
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
    size: { short: 3, full: 50 }[profile],
    shortSeconds: 170,
    roots: [...findTests("porcupine.interop"), "test/interop/porcupine/"],
    peers: ["tools", "porcupine"],
    versions: () => [`Porcupine ${pinned("test/interop/porcupine/checker/go.mod", "/porcupine ")}`],
    command: ({ seed, count }) => forEach(seed, count, "npm test -- --tier interop porcupine --seeds $i"),
    run: ({ seed }, options) => runTests({ file: "porcupine.interop", seeds: String(seed) }, options),
  },
  {
    name: "hosting",
    title: "Imitated hosting platforms",
    description: `The two-replica example is deployed repeatedly under HTTP load, on our imitations of the hosting platforms' documented behavior. No deployment may
need an operator, or lose a write, a session or a job. No real platform takes part.`,
    units: `runs, with ${2 * HOSTING_DEPTH[profile]} deployments per platform`,
    size: 1,
    shortSeconds: 340,
    roots: [...findTests("hosting/deployments"), "examples/two-replicas/"],
    runsAlone: true,
    peers: ["tools"],
    command: () => `npm test -- --tier chaos hosting/deployments --depth ${HOSTING_DEPTH[profile]}`,
    run: (_, options) =>
      runTests({ file: "hosting/deployments", depth: HOSTING_DEPTH[profile], passed: "platforms passed" }, options),
  },
  {
    name: "tiers",
    title: "Every test file",
    description: `Each tier runs all of its files at the default depth, including those that the merge check leaves out. The other parts repeat some of
them with fresh seeds. When a tier runs again, it reuses the result of each file that has passed on the same machine, unless any code that the file runs has changed.`,
    units: "tiers",
    size: { short: 0, full: TIERS.length }[profile],
    shortSeconds: 0,
    roots: TEST_FILES.map(({ source }) => source),
    runsAlone: true,
    command: ({ from, count }) => `npm test -- --tier ${TIERS.slice(from, from + count).join()}`,
    run: ({ from }, options) => runTier(TIERS[from]!, options),
  },
  {
    name: "platforms",
    title: "Platforms",
    description: `CONTRIBUTING.md says what each emulation covers, and what it cannot. The figures count the tests that passed, and leave out
those that do not apply to a platform. The version of Node.js below is the host's.`,
    units: "runs",
    size: { short: 3, full: PLATFORM_RUNS.length }[profile],
    shortSeconds: 650,
    roots: [...PLATFORM_TESTS, "scripts/platforms.ts", "scripts/platforms/", "test/fixtures/", "examples/"],
    runsAlone: true,
    command: ({ from, count }) =>
      PLATFORM_RUNS.slice(from, from + count)
        .map(([, ...args]) => `npm test -- ${args.join(" ")}`)
        .join(" && "),
    run: ({ from }, options) => runTestCommand(["test", ...PLATFORM_RUNS[from]!.slice(1)], PLATFORM_RUNS[from]![0], options),
  },
];

/** The short profile runs every part within two hours on two cores. */
export const PARTS: Readonly<Record<SizeProfile, readonly Part[]>> = { short: createParts("short"), full: createParts("full") };

/** Returns a hash of all that the part runs. */
export function identifyPart({ roots, peers, size, command }: Part, tree: SourceTree): string {
  const recipes = peers === undefined ? [] : ["scripts/install-peers.sh"];
  return identifyCode([...roots, ...recipes], command({ from: 0, count: size, seed: 0 }), tree);
}
