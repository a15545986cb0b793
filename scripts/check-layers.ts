// Checks the structure of src/ (see ARCHITECTURE.md): the imports between layers, features and their roles, the
// absence of import cycles between files and between directories, that exported names are unique,
// that defaults and intervals are in a limits.ts, and that comments name only files that exist.
// Type-only and dynamic imports count like any other, and tests and their helpers must be free of cycles too.
import { readFileSync } from "node:fs";
import path from "node:path";
import { ENTRY_POINTS as BUNDLES } from "../rolldown.config.ts";
import { filesUnder, root } from "./prepare.ts";

/** The layers that each layer may import, lowest first. A nested path must precede its parent. */
const LAYERS: Readonly<Record<string, string>> = {
  "errors.ts": "",
  "version.ts": "",
  "commonjs-loader.cts": "",
  "thread-files.ts": "errors.ts version.ts",
  "core/raft": "core",
  "core/kv": "core features/commands.ts features/state.ts",
  core: "core/raft",
  host: "errors.ts core",
  rpc: "errors.ts core host",
  postgres: "errors.ts host",
  storage: "errors.ts version.ts thread-files.ts core core/raft host",
  transport: "errors.ts core core/raft host",
  protocol: "errors.ts core core/raft core/kv host storage transport",
  client:
    "errors.ts version.ts thread-files.ts core core/raft core/kv host postgres storage protocol features/api.ts features/commands.ts",
  "snapshot-file": "errors.ts core core/raft core/kv host storage protocol wire features/state.ts",
  node: "snapshot-file errors.ts version.ts thread-files.ts core core/raft core/kv host storage transport protocol features/node.ts",
  backup: "errors.ts version.ts thread-files.ts core core/raft core/kv host postgres storage protocol node client",
  options: "errors.ts core core/raft host rpc postgres storage transport protocol node client backup",
  doctor: "protocol client",
  member: "errors.ts core core/raft core/kv host storage protocol node client backup",
  engine:
    "errors.ts version.ts thread-files.ts core core/raft core/kv host postgres storage transport protocol node client backup member features/client.ts features/lazy-modules.ts features/metrics.ts options",
  discovery:
    "errors.ts version.ts core core/raft core/kv host storage transport protocol node client backup member engine options",
  recovery:
    "errors.ts thread-files.ts core core/raft core/kv host storage protocol client snapshot-file node backup member engine discovery options",
  open: "errors.ts thread-files.ts core host storage protocol client node backup member engine discovery options",
  wire: "errors.ts core core/kv host rpc protocol",
  remote:
    "errors.ts version.ts thread-files.ts index.ts core core/raft core/kv host rpc protocol client backup wire features/client.ts",
  "dashboard/ui": "core host client dashboard features/ui.tsx",
  dashboard: "errors.ts version.ts thread-files.ts core core/kv host client doctor engine wire features/dashboard.ts",
  server:
    "adapters dashboard snapshot-file errors.ts version.ts thread-files.ts core core/raft core/kv host rpc protocol client engine wire features/server.ts options",
  sharing:
    "errors.ts version.ts thread-files.ts core core/kv host postgres storage protocol node client backup member engine open wire remote options",
  "index.ts": "errors.ts core/raft storage client backup engine recovery open remote sharing options",
  "postgres.ts": "host postgres client backup",
  adapters: "errors.ts host client engine",
  cli: "errors.ts version.ts index.ts core core/kv host rpc postgres client backup doctor engine wire remote sharing server features/cli.ts member discovery recovery open options",
  testing:
    "errors.ts core core/raft core/kv host storage transport protocol node client engine wire remote server discovery options",
};

/**
 * A feature's roles, each a file or a directory of that name. For each: the feature's other roles, and the kernel's layers, that
 * it may import. The registry features/ROLE.ts may import the same.
 */
const ROLES: Readonly<Record<string, readonly [roles: string, layers: string]>> = {
  limits: ["", "core"],
  api: ["", "errors.ts client"],
  format: ["", "errors.ts core host"],
  commands: ["limits", "core core/kv"],
  state: ["limits commands", "core core/kv features/commands.ts"],
  node: ["limits format commands state", "errors.ts core core/raft core/kv host protocol node"],
  client: ["limits api format commands state", "errors.ts core core/kv host protocol client"],
  metrics: ["limits api state client", "core client engine"],
  server: ["limits api commands state client", "errors.ts version.ts core core/kv host rpc protocol client engine wire server"],
  dashboard: ["limits api client", "errors.ts core core/kv host client engine dashboard"],
  ui: ["limits api dashboard", "core host client dashboard dashboard/ui"],
  cli: [
    "limits api commands state client",
    "errors.ts core core/kv host rpc client backup engine wire remote index.ts options cli",
  ],
  adapters: ["limits api commands state client", "errors.ts core host postgres client engine adapters"],
};
/** The registries that list parts of another role. */
const REGISTRY_ROLES: Readonly<Record<string, string>> = { inspection: "client", "lazy-modules": "client" };
/** The features that each feature builds on. */
const DEPENDENCIES: Readonly<Record<string, readonly string[]>> = {
  tasks: ["locks"],
  distributions: ["locks", "tasks"],
  queues: ["locks"],
  bullmq: ["queues"],
  outbox: ["locks", "queues"],
  channels: ["collections"],
  machines: ["locks", "queues", "channels"],
};
/** The package's entry points, which alone may import a feature directly. */
const ENTRY_POINTS = new Set(Object.values(BUNDLES.library).map((source) => source.slice("src/".length)));

const IMPORT = /^\s*(?:import|export)\s[^;'"]*?from\s*["'](\.[^"']+)["']|\bimport\s*\(?\s*["'](\.[^"']+)["']/gm;
const EXPORT = /^export (?:declare )?(?:abstract )?(?:async )?(?:interface|type|class|const|function\*?) (\w+)/gm;
/** A numeric constant whose name says that it is a default, or the time after which something is repeated. */
const TUNABLE = new RegExp(
  String.raw`^(?:export )?const (\w*DEFAULTS?(?:_\w+)?|(?:\w+_)?` +
    "(?:INTERVAL|POLL|RETRY|RETRY_DELAY|BACKOFF|REFRESH|CHECK|RECHECK|RECONNECT|RELOAD|RENEWAL|SWEEP|TICK|PING|PERIOD)_MS" +
    String.raw`(?:_MIN|_MAX)?)(?:: \w+)? = (?:\{ \w+: )?\d`,
  "gm",
);
/** The other two describe the simulated world and RFC 9113, which nobody tunes. */
const HOMES_OF_TUNABLES = /\/limits\.ts$|^testing\/|^rpc\/http2\/protocol\.ts$/;

const listFiles = (top: string): string[] =>
  [...filesUnder(path.join(root, top))]
    .filter((file) => /\.(?:c?ts|tsx)$/.test(file))
    .map((file) => path.relative(root, file).replaceAll(path.sep, "/"));
const isTest = (file: string): boolean => file.endsWith(".test.ts") || file.includes("/test/");

/** Returns undefined for a file of the kernel. A registry has no `feature`. */
function placeOf(file: string): { readonly feature: string | undefined; readonly role: string } | undefined {
  const [, feature, name] = /^features\/(?:([^/]+)\/)?([\w-]+)/.exec(file) ?? [];
  return name === undefined ? undefined : { feature, role: feature === undefined ? (REGISTRY_ROLES[name] ?? name) : name };
}

/** A registry is a layer of its own. */
function layerOf(file: string): string | undefined {
  const place = placeOf(file);
  if (place === undefined) return Object.keys(LAYERS).find((layer) => file === layer || file.startsWith(`${layer}/`));
  if (!isTest(file) && !Object.hasOwn(ROLES, place.role)) return undefined;
  return place.feature === undefined ? file : `features/${place.feature}`;
}

/** Returns the subdirectory of its layer that contains the file, or the file itself if there is none. */
function partOf(file: string): string {
  const layer = layerOf(file)!;
  // Membership is as large as a layer, so its subdirectories must be free of cycles too.
  const depth = (file.startsWith("node/membership/") ? "node/membership" : layer).split("/").length;
  return file.split("/", depth + 1).join("/");
}

/** Returns why `file` may not import `target`, or undefined if it may. */
function checkImport(file: string, target: string): string | undefined {
  const [from, to] = [layerOf(file)!, layerOf(target)];
  // Tests may import higher layers, but core/raft and core/kv stay independent even there.
  if (isTest(file)) return from.startsWith("core/") && to?.startsWith("core/") && to !== from ? from : undefined;
  if (isTest(target) || to === undefined) return "shipped code";
  const [importer, imported] = [placeOf(file), placeOf(target)];
  const allows = (list: string, name: string): boolean => list.split(" ").includes(name);
  if (importer === undefined) {
    if (imported !== undefined && ENTRY_POINTS.has(file)) return undefined;
    return to === from || allows(LAYERS[from]!, to) ? undefined : imported?.feature === undefined ? from : "the kernel";
  }
  const [roles, layers] = ROLES[importer.role]!;
  if (allows(layers, to)) return undefined;
  if (imported === undefined || (imported.role !== importer.role && !allows(roles, imported.role)))
    return `role ${importer.role}`;
  if (importer.feature === undefined || importer.feature === imported.feature) return undefined;
  return DEPENDENCIES[importer.feature]?.includes(imported.feature!) ? undefined : `feature ${importer.feature}`;
}

type Graph = Map<string, Set<string>>;

/** Returns the cycles that a depth-first search finds, each as a list of vertices. */
function findCycles(graph: Graph): string[][] {
  const cycles: string[][] = [];
  const visited = new Set<string>();
  const visit = (vertex: string, trail: readonly string[]): void => {
    if (trail.includes(vertex)) cycles.push([...trail.slice(trail.indexOf(vertex)), vertex]);
    if (visited.has(vertex)) return;
    visited.add(vertex);
    for (const next of graph.get(vertex) ?? []) visit(next, [...trail, vertex]);
  };
  for (const vertex of graph.keys()) visit(vertex, []);
  return cycles;
}

const problems: string[] = [];
const exporters = new Map<string, string>();
const fileGraph: Graph = new Map();
const partGraph: Graph = new Map();
const addEdge = (graph: Graph, from: string, to: string): unknown => from === to || graph.getOrInsert(from, new Set()).add(to);
const knownFiles = ["rolldown.config.ts", ...["src", "test", "bench", "scripts"].flatMap(listFiles)];

for (const source of listFiles("src")) {
  const file = source.slice("src/".length);
  const text = readFileSync(path.join(root, source), "utf8");
  if (layerOf(file) === undefined) {
    problems.push(`${source}: not in any layer or role of scripts/check-layers.ts`);
    continue;
  }
  for (const match of text.matchAll(IMPORT)) {
    const target = path.posix.join(path.posix.dirname(file), match[1] ?? match[2]!);
    const importer = checkImport(file, target);
    if (importer !== undefined) problems.push(`${source}: ${importer} may not import ${target}`);
    else if (!isTest(file)) addEdge(partGraph, partOf(file), partOf(target));
    addEdge(fileGraph, file, target);
  }
  for (const [, comment = ""] of text.matchAll(/^\s*(?:\/?\*+|\/\/)(.*)$/gm)) {
    for (const [, name] of comment.matchAll(/(?<![\w@/.-])((?:[\w-]+\/)*[\w.-]*\w\.ts)\b/g)) {
      if (!knownFiles.some((known) => known === name || known.endsWith(`/${name}`)))
        problems.push(`${source}: a comment names ${name}, which does not exist`);
    }
  }
  for (const [, name] of isTest(file) || HOMES_OF_TUNABLES.test(file) ? [] : text.matchAll(TUNABLE))
    problems.push(`${source}: move ${name} to the limits.ts of its subsystem`);
  // CLI commands are named as users type them, such as "get" and "put", and so may clash.
  // The dashboard's page is a separate program.
  if (isTest(file) || /^(?:cli\/commands|dashboard\/ui|features\/[^/]+\/(?:cli|ui))\//.test(file) || file === "index.ts")
    continue;
  for (const [, name] of text.matchAll(EXPORT)) {
    const other = exporters.getOrInsert(name!, source);
    if (other !== source) problems.push(`${source}: exports ${name}, as does ${other}; rename one of them`);
  }
}

// Users copy the examples, so these import only each other and packages.
for (const source of listFiles("examples")) {
  for (const match of readFileSync(path.join(root, source), "utf8").matchAll(IMPORT)) {
    const target = path.posix.join(path.posix.dirname(source), match[1] ?? match[2]!);
    if (!target.startsWith("examples/")) problems.push(`${source}: an example may not import ${target}; import "d-engine"`);
  }
}

const cycles = [...findCycles(fileGraph), ...findCycles(partGraph)].map((cycle) => `import cycle: ${cycle.join(" -> ")}`);
for (const problem of new Set([...problems, ...cycles])) process.stdout.write(`${problem}\n`);
process.exitCode = problems.length + cycles.length === 0 ? 0 : 1;
