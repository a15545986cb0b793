// Checks the structure of src/ (see ARCHITECTURE.md): the imports between top-level directories, the
// absence of import cycles between files and between directories, that exported names are unique,
// and that comments name only files that exist. Type-only imports count like any other.
import { readFileSync } from "node:fs";
import path from "node:path";
import { filesUnder, root } from "./prepare.mjs";

/** The layers that each layer may import, lowest first. A nested path must precede its parent. */
const LAYERS = {
  "errors.ts": "",
  "version.ts": "",
  "thread-files.ts": "errors.ts version.ts",
  "core/raft": "core",
  "core/kv": "core",
  core: "core/raft",
  host: "errors.ts core",
  rpc: "errors.ts core host",
  storage: "errors.ts version.ts thread-files.ts core core/raft host",
  transport: "errors.ts core core/raft host",
  protocol: "errors.ts core core/raft core/kv host storage transport",
  client: "errors.ts version.ts thread-files.ts core core/raft core/kv host storage protocol",
  recipes: "errors.ts core host client",
  "snapshot-file": "errors.ts core core/raft core/kv host storage protocol wire",
  node: "snapshot-file errors.ts version.ts thread-files.ts core core/raft core/kv host storage transport protocol",
  backup: "errors.ts version.ts thread-files.ts core core/raft core/kv host storage protocol node client",
  doctor: "client",
  engine:
    "snapshot-file errors.ts version.ts thread-files.ts core core/raft core/kv host storage transport protocol node client backup recipes",
  wire: "errors.ts core core/kv host rpc protocol",
  remote: "errors.ts version.ts thread-files.ts index.ts core core/raft core/kv host rpc protocol client backup recipes wire",
  "dashboard/ui": "core host client dashboard",
  dashboard: "errors.ts version.ts thread-files.ts core core/kv host client doctor recipes engine wire",
  server:
    "dashboard snapshot-file errors.ts version.ts thread-files.ts core core/raft core/kv host rpc protocol client recipes engine wire",
  sharing: "errors.ts version.ts thread-files.ts core core/kv host storage protocol node client recipes engine wire remote",
  "index.ts": "errors.ts core/raft storage client backup engine remote sharing",
  "raft.ts": "storage node engine",
  adapters: "errors.ts host client recipes engine",
  cli: "errors.ts version.ts index.ts core core/kv host rpc client backup doctor recipes engine wire remote sharing server",
  testing: "errors.ts core core/raft core/kv host storage transport protocol node client engine wire remote server",
};

/** Recipes use the public client API. Of the client's subdirectories, only these helpers are theirs too. */
const RECIPE_HELPERS = ["client/calls/arguments.ts"];

const IMPORT = /^\s*(?:import|export)\s[^;'"]*?from\s*["'](\.[^"']+)["']|\bimport\s*\(?\s*["'](\.[^"']+)["']/gm;
const EXPORT = /^export (?:declare )?(?:abstract )?(?:async )?(?:interface|type|class|const|function\*?) (\w+)/gm;

const listFiles = (top) =>
  [...filesUnder(path.join(root, top))]
    .filter((file) => /\.tsx?$/.test(file))
    .map((file) => path.relative(root, file).replaceAll(path.sep, "/"));
const isTest = (file) => file.endsWith(".test.ts") || file.includes("/test/");
const layerOf = (file) => Object.keys(LAYERS).find((layer) => file === layer || file.startsWith(`${layer}/`));

/** Returns the subdirectory of its layer that contains the file, or the file itself if there is none. */
function partOf(file) {
  const depth = layerOf(file).split("/").length;
  return file.split("/", depth + 1).join("/");
}

/** Returns why `file` may not import `target`, or undefined if it may. */
function checkImport(file, target) {
  const [from, to] = [layerOf(file), layerOf(target)];
  // Tests may import higher layers, but core/raft and core/kv stay independent even there.
  if (isTest(file)) return from.startsWith("core/") && to?.startsWith("core/") && to !== from ? from : undefined;
  if (isTest(target) || to === undefined) return "shipped code";
  if (from === "recipes" && /^client\/.*\//.test(target) && !RECIPE_HELPERS.includes(target)) return from;
  return to === from || LAYERS[from].split(" ").includes(to) ? undefined : from;
}

/** Returns the cycles that a depth-first search finds, each as a list of vertices. */
function findCycles(graph) {
  const cycles = [];
  const visited = new Set();
  const visit = (vertex, trail) => {
    if (trail.includes(vertex)) cycles.push([...trail.slice(trail.indexOf(vertex)), vertex]);
    if (visited.has(vertex)) return;
    visited.add(vertex);
    for (const next of graph.get(vertex) ?? []) visit(next, [...trail, vertex]);
  };
  for (const vertex of graph.keys()) visit(vertex, []);
  return cycles;
}

const problems = [];
const exporters = new Map();
const fileGraph = new Map();
const partGraph = new Map();
const addEdge = (graph, from, to) => from === to || graph.set(from, (graph.get(from) ?? new Set()).add(to));
const knownFiles = ["src", "test", "bench"].flatMap(listFiles);

for (const source of listFiles("src")) {
  const file = source.slice("src/".length);
  const text = readFileSync(path.join(root, source), "utf8");
  if (layerOf(file) === undefined) {
    problems.push(`${source}: not in any layer of scripts/check-layers.mjs`);
    continue;
  }
  for (const match of text.matchAll(IMPORT)) {
    const target = path.posix.join(path.posix.dirname(file), match[1] ?? match[2]);
    const importer = checkImport(file, target);
    if (importer !== undefined) problems.push(`${source}: ${importer} may not import ${target}`);
    else if (!isTest(file)) {
      addEdge(fileGraph, file, target);
      addEdge(partGraph, partOf(file), partOf(target));
    }
  }
  for (const [, comment] of text.matchAll(/^\s*(?:\/?\*+|\/\/)(.*)$/gm)) {
    for (const [, name] of comment.matchAll(/(?<![\w@/.-])((?:[\w-]+\/)*[\w.-]*\w\.ts)\b/g)) {
      if (!knownFiles.some((known) => known === name || known.endsWith(`/${name}`)))
        problems.push(`${source}: a comment names ${name}, which does not exist`);
    }
  }
  // CLI commands are named as users type them, such as "get" and "put", and so may clash. The dashboard's page is a separate program.
  if (isTest(file) || /^(?:cli\/commands|dashboard\/ui)\//.test(file) || file === "index.ts" || file === "raft.ts") continue;
  for (const [, name] of text.matchAll(EXPORT)) {
    const other = exporters.get(name) ?? source;
    if (other !== source) problems.push(`${source}: exports ${name}, as does ${other}; rename one of them`);
    exporters.set(name, source);
  }
}

// Users copy the examples, so these import only each other and packages.
for (const source of listFiles("examples")) {
  for (const match of readFileSync(path.join(root, source), "utf8").matchAll(IMPORT)) {
    const target = path.posix.join(path.posix.dirname(source), match[1] ?? match[2]);
    if (!target.startsWith("examples/")) problems.push(`${source}: an example may not import ${target}; import "d-engine"`);
  }
}

const cycles = [...findCycles(fileGraph), ...findCycles(partGraph)].map((cycle) => `import cycle: ${cycle.join(" -> ")}`);
for (const problem of new Set([...problems, ...cycles])) process.stdout.write(`${problem}\n`);
process.exitCode = problems.length + cycles.length === 0 ? 0 : 1;
