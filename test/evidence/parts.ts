/** The parts of the campaign, in the order in which they run. */
import { existsSync, readdirSync } from "node:fs";
import { OMITTED_ISSUES, SCENARIOS } from "../simulation/etcd-bugs/scenarios.ts";
import { repoPath, readText } from "../support/paths.ts";
import { runSeeds, runTests, type BatchOptions } from "./batches.ts";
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
  readonly peers?: readonly string[];
  /** Selects and names the fault counters. Default: all, as they were recorded. */
  readonly faultLabels?: Readonly<Record<string, string>>;
  versions?(): readonly string[];
  command(span: SeededSpan): string;
  run(span: SeededSpan, options: BatchOptions): Promise<Outcome | undefined>;
}

const ETCD_SHARDS = 16;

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
  counting: { readonly passed?: string; readonly controls?: RegExp } = {},
): Pick<Part, "units" | "size" | "command" | "run"> {
  const tier = files[0]!.split(".").at(-1);
  return {
    units: "test files",
    size: files.length,
    command: ({ from, count }) => `npm run test:${tier} -- ${files.slice(from, from + count).join(" ")}`,
    run: ({ from }, options) => runTests({ file: files[from]!, ...counting }, options),
  };
}

export const PARTS: readonly Part[] = [
  {
    name: "etcd-bugs",
    title: "Bugs from etcd's track record",
    description: `etcd lists its correctness bugs in \`tests/robustness/README.md\`. Each test recreates the situation of one on a simulated cluster,
through the embedded API. It passes only if it also detects a mutant.

| etcd issue | Test |
| --- | --- |
${SCENARIOS.map(({ issue, name }) => `| ${issueLink(issue)} | ${name} |`).join("\n")}
| ${OMITTED_ISSUES.map((issue) => `#${issue}`).join(", ")} | Omitted, because the reproductions crash etcd. |`,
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
      forEach(from + 1, count, `D_ENGINE_ETCD_TESTS=. D_ENGINE_ETCD_SHARD=$i/${ETCD_SHARDS} npm run test:interop -- etcd-tests`),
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
      forEach(from + 1, count, "D_ENGINE_ROBUSTNESS_FROM=$i D_ENGINE_ROBUSTNESS_ROUNDS=1 npm run test:interop -- robustness"),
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
    command: ({ seed, count }) => forEach(seed, count, "D_ENGINE_CHAOS_SEED=$i npm run test:interop -- porcupine"),
    run: ({ seed }, options) => runTests({ file: "porcupine.interop", environment: { D_ENGINE_CHAOS_SEED: seed } }, options),
  },
  {
    name: "mutants",
    title: "Simulator mutants",
    description:
      "The simulator must detect each mutant. These runs use seeds and fault profiles that were chosen for the mutant, not fresh ones.",
    ...testFiles(["simulation/permissions.simulation", "simulation/mutants.simulation"], {
      passed: "mutants caught",
      controls: /^(?!the simulator detects the mutant)/,
    }),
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
    run: ({ seed, count }, options) => runSeeds(seed, count, options),
  },
];
