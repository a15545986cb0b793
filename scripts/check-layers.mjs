// Checks cross-directory imports against the layering rules below (see ARCHITECTURE.md). Also
// reports names exported by two files and comments that reference missing files. File-level cycles
// are left to the linter.
import { readFileSync, readdirSync } from "node:fs";
import path from "node:path";
import { root } from "./prepare.mjs";

const source = path.join(root, "src");

/** The layers that each layer may import. A nested path must precede its parent. */
const layers = {
  "core/raft": "core",
  "core/kv": "core",
  core: "core/raft",
  host: "core errors.ts",
  storage: "core core/raft host errors.ts thread-files.ts version.ts",
  transport: "core core/raft host errors.ts",
  node: "core core/raft core/kv host storage transport errors.ts thread-files.ts version.ts",
  client: "core core/raft core/kv host storage transport node errors.ts thread-files.ts version.ts",
  rpc: "host errors.ts",
  api: "core core/kv host rpc client errors.ts",
  remote: "core core/raft core/kv host node client rpc api errors.ts index.ts thread-files.ts version.ts",
  server: "host api rpc client errors.ts thread-files.ts version.ts",
  cli: "core core/kv host server api rpc client remote errors.ts index.ts version.ts",
  testing: "core core/raft core/kv host storage transport node client api remote errors.ts index.ts",
  "end-to-end": "testing client errors.ts index.ts",
  "errors.ts": "",
  "version.ts": "",
  "thread-files.ts": "errors.ts version.ts",
  "raft.ts": "core/raft client node storage",
  "index.ts": "core core/raft core/kv host storage transport node client remote errors.ts",
};

/**
 * The sibling parts that each part of a large layer may import, lowest part first. "." stands for
 * all top-level files of the layer that have no entry of their own. A path allows a single file of
 * a part.
 */
const parts = {
  "core/kv": {
    "limits.ts": "",
    table: "",
    "refusals.ts": "limits.ts",
    accounts: "limits.ts refusals.ts",
    state: "limits.ts table refusals.ts accounts",
    commands: "limits.ts table refusals.ts accounts",
    reads: "limits.ts table state commands",
    results: "limits.ts table refusals.ts accounts commands",
    machine: "limits.ts table refusals.ts accounts state commands reads results",
    snapshots: "limits.ts table refusals.ts accounts state machine",
    watches: "table reads machine",
  },
  storage: {
    "data-directory-lock.ts": "",
    "storage-failure.ts": "",
    "storage.ts": "storage-failure.ts",
    "small-file.ts": "storage-failure.ts",
    "identity-file.ts": "small-file.ts",
    log: "storage-failure.ts storage.ts small-file.ts",
    "log-store-suite.ts": "storage.ts",
    "replacement.ts": "small-file.ts identity-file.ts log",
    backup: "storage-failure.ts log",
    "memory-storage.ts": "storage.ts log",
    records: "storage-failure.ts log log-store-suite.ts",
    "image.ts": "storage-failure.ts storage.ts records",
    thread: "data-directory-lock.ts storage-failure.ts storage.ts identity-file.ts replacement.ts log records image.ts",
    "index.ts": "storage.ts log-store-suite.ts memory-storage.ts records thread",
  },
  node: {
    context: "",
    frames: "",
    "ending.ts": "context",
    members: "context frames",
    stored: "context frames",
    "user-machine": "context",
    consensus: "context frames stored",
    data: "context stored",
    "real-environment.ts": "context user-machine",
    "state-reports.ts": "context stored",
    "inspection.ts": "context stored consensus state-reports.ts",
    leading: "context frames members consensus",
    "open-state.ts": "context stored user-machine data",
    "survivor.ts": "context members stored consensus",
    "node.ts": "context frames ending.ts members stored consensus state-reports.ts inspection.ts leading open-state.ts",
    threads: "context real-environment.ts node.ts",
  },
  client: {
    ".": "",
    certificates: ".",
    audit: ".",
    options: ". certificates audit",
    calls: ". audit options",
    "raft-node.ts": ". options",
    data: ". calls",
    leases: ". calls",
    watches: ". calls",
    auth: ". audit calls watches",
    cluster: ". options calls data",
    metrics: "audit calls data cluster",
    recipes: ". calls/abort-listeners.ts calls/arguments.ts",
    opening: ". auth audit certificates options calls raft-node.ts data leases watches cluster metrics recipes",
  },
  api: {
    "answer-room.ts": "few-at-a-time.ts",
    "few-at-a-time.ts": "",
    "intervals.ts": "",
    "refused-logins.ts": "",
    schema: "",
    "versions.ts": "",
    codec: "schema",
    remote: "answer-room.ts schema",
    "etcd-errors.ts": "codec",
    logins: "etcd-errors.ts refused-logins.ts",
    "kv-responses.ts": "codec",
    "handlers.ts": "schema codec etcd-errors.ts",
    "range-pages.ts": "kv-responses.ts",
    "waiting-requests.ts": "answer-room.ts etcd-errors.ts",
    "backend.ts": "answer-room.ts range-pages.ts waiting-requests.ts",
    "watch-responses.ts": "codec kv-responses.ts backend.ts",
    "long-revision.ts": "etcd-errors.ts backend.ts watch-responses.ts",
    "service-context.ts": "answer-room.ts few-at-a-time.ts schema etcd-errors.ts kv-responses.ts backend.ts long-revision.ts",
    watches: "intervals.ts schema etcd-errors.ts handlers.ts backend.ts watch-responses.ts long-revision.ts service-context.ts",
    services:
      "intervals.ts schema versions.ts codec etcd-errors.ts kv-responses.ts handlers.ts range-pages.ts backend.ts service-context.ts watches few-at-a-time.ts answer-room.ts remote logins",
    auth: "intervals.ts schema etcd-errors.ts backend.ts logins services",
    "api.ts": "schema handlers.ts backend.ts service-context.ts logins services auth",
    "index.ts": "few-at-a-time.ts handlers.ts range-pages.ts backend.ts api.ts auth",
  },
  remote: {
    "options.ts": "",
    routing: "",
    grpc: "options.ts",
    etcd: "routing grpc",
    ".": "options.ts routing grpc etcd",
  },
  server: {
    "advertised.ts": "",
    "call-counts.ts": "",
    "listen-addresses.ts": "",
    "open-files.ts": "",
    "counted-calls.ts": "call-counts.ts",
    "serve-options.ts": "advertised.ts listen-addresses.ts",
    "handshakes.ts": "open-files.ts",
    "strangers.ts": "",
    "listeners.ts": "strangers.ts handshakes.ts listen-addresses.ts open-files.ts serve-options.ts",
    "metrics.ts": "call-counts.ts open-files.ts counted-calls.ts",
    http: "serve-options.ts strangers.ts metrics.ts",
    "admission.ts": "http",
    threads:
      "admission.ts call-counts.ts listen-addresses.ts open-files.ts listeners.ts serve-options.ts strangers.ts metrics.ts http",
    "serve.ts": "advertised.ts listen-addresses.ts listeners.ts serve-options.ts http threads",
    "index.ts": "serve.ts",
  },
};

/** Parts whose allowed imports override their layer's. Recipes must also run without a local node. */
const narrowParts = {
  // The connect() protocol uses the node's messages and is independent of sockets.
  "api/remote": "core core/raft core/kv host node client errors.ts",
  "client/recipes": "core host errors.ts",
};

const importPattern =
  /^\s*(?:import|export)\s[^;'"]*?from\s*["']([^"']+)["']|^\s*import\s*["']([^"']+)["']|\bimport\(\s*["']([^"']+)["']\s*\)/gm;
const exportPattern = /^export (?:declare )?(?:abstract )?(?:async )?(?:interface|type|class|const|function\*?) (\w+)/gm;

function* filesUnder(directory) {
  for (const entry of readdirSync(directory, { withFileTypes: true })) {
    const full = path.join(directory, entry.name);
    if (entry.isDirectory()) yield* filesUnder(full);
    else if (entry.name.endsWith(".ts")) yield path.relative(source, full).split(path.sep).join("/");
  }
}

const isTest = (file) => file.endsWith(".test.ts") || /\/(?:test|bench)\//.test(file) || file.startsWith("end-to-end/");
const layerOf = (file) => Object.keys(layers).find((layer) => file === layer || file.startsWith(`${layer}/`));

/** Returns the part of the layer that contains the file, or undefined if the layer has no parts. */
function partOf(file, layer) {
  const known = parts[layer];
  if (known === undefined) return undefined;
  const inside = file.slice(layer.length + 1);
  if (inside.includes("/")) return inside.slice(0, inside.indexOf("/"));
  return known[inside] === undefined ? "." : inside;
}

function importsOf(file, text) {
  const found = [];
  for (const match of text.matchAll(importPattern)) {
    const name = match[1] ?? match[2] ?? match[3];
    const line = text.slice(0, match.index).split("\n").length;
    if (name.startsWith(".")) found.push({ target: path.posix.normalize(path.posix.join(path.posix.dirname(file), name)), line });
  }
  return found;
}

const problems = [];
const exporters = new Map();
const files = [...filesUnder(source)];

for (const file of files) {
  const text = readFileSync(path.join(source, file), "utf8");
  const layer = layerOf(file);
  if (layer === undefined) {
    problems.push(`src/${file}: no layer in scripts/check-layers.mjs holds this file`);
    continue;
  }
  const part = partOf(file, layer);
  if (part !== undefined && !isTest(file) && parts[layer][part] === undefined) {
    problems.push(`src/${file}: scripts/check-layers.mjs has no line for ${layer}/${part}`);
    continue;
  }
  for (const { target, line } of importsOf(file, text)) {
    const to = layerOf(target);
    if (isTest(file)) {
      // Tests may import higher layers, such as the simulator, but core/raft and core/kv must stay
      // independent of each other even in tests.
      const areStrangers = layer.startsWith("core/") && to?.startsWith("core/") && to !== layer;
      if (areStrangers) problems.push(`src/${file}:${line}: ${layer} may not import ${target}`);
    } else if (isTest(target)) {
      problems.push(`src/${file}:${line}: imports ${target}, which belongs to the tests`);
    } else if (to !== layer) {
      const importer = `${layer}/${part}` in narrowParts ? `${layer}/${part}` : layer;
      const allowed = narrowParts[importer] ?? layers[layer];
      if (!allowed.split(" ").includes(to)) problems.push(`src/${file}:${line}: ${importer} may not import ${target}`);
    } else if (part !== undefined) {
      const toPart = partOf(target, layer);
      const allowed = parts[layer][part].split(" ");
      if (toPart !== part && !allowed.includes(toPart) && !allowed.includes(target.slice(layer.length + 1))) {
        problems.push(`src/${file}:${line}: ${layer}/${part} may not import ${target}`);
      }
    }
  }
  for (const [, comment] of text.matchAll(/^\s*(?:\/?\*+|\/\/)(.*)$/gm)) {
    for (const [, name] of comment.matchAll(/(?<![\w@/.-])((?:[\w-]+\/)*[\w.-]*\w\.ts)\b/g)) {
      if (!files.some((each) => each === name || each.endsWith(`/${name}`) || `src/${each}` === name)) {
        problems.push(`src/${file}: a comment names ${name}, which does not exist`);
      }
    }
  }
  // CLI commands are named as users type them, such as "get" and "put", so they may clash with
  // other exports.
  if (isTest(file) || file.startsWith("cli/commands/") || file === "index.ts" || file === "raft.ts") continue;
  for (const [, name] of text.matchAll(exportPattern)) {
    const other = exporters.get(name);
    if (other !== undefined && other !== file)
      problems.push(`src/${file}: exports ${name}, and so does src/${other}: one of them needs another name`);
    exporters.set(name, file);
  }
}

for (const problem of problems) process.stdout.write(`${problem}\n`);
process.exitCode = problems.length === 0 ? 0 : 1;
