// Bundles src/ into the package (dist/).
import { readFileSync, readdirSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import type { BuildOptions, InputOptions, OutputOptions, Plugin } from "rolldown";
import manifest from "./package.json" with { type: "json" };

/** The source of each file in dist/. No other part of the build names a source file. */
export const ENTRY_POINTS = {
  /** The `exports` of package.json. */
  library: {
    index: "src/index.ts",
    client: "src/remote/index.ts",
    server: "src/server/index.ts",
    dashboard: "src/server/mounted-dashboard.ts",
    storage: "src/storage/index.ts",
    testing: "src/testing/index.ts",
    bullmq: "src/features/bullmq/adapters/backend-factory.ts",
    "express-rate-limit": "src/features/rate-limits/adapters/express-rate-limit.ts",
    "express-session": "src/features/web-sessions/adapters/express-session.ts",
    fastify: "src/adapters/fastify.ts",
    "fastify-rate-limit": "src/features/rate-limits/adapters/fastify-rate-limit.ts",
    "fastify-session": "src/features/web-sessions/adapters/fastify-session.ts",
    keyv: "src/features/cache/adapters/keyv.ts",
    nestjs: "src/adapters/nestjs.ts",
    "nestjs-throttler": "src/features/rate-limits/adapters/nestjs-throttler.ts",
    "node-cron": "src/features/tasks/adapters/node-cron.ts",
    postgres: "src/postgres.ts",
    "rate-limiter-flexible": "src/features/rate-limits/adapters/rate-limiter-flexible.ts",
    "socket.io": "src/features/channels/adapters/socket-io.ts",
  },
  /** The script of the dashboard's page. */
  browser: { app: "src/dashboard/ui/main.tsx" },
  cli: { "cli/main": "src/cli/main.ts" },
  /** Threads that need most of the library, and therefore share its chunks. A bundled application runs without them. */
  threads: { "server-thread": "src/server/threads/server-thread.ts", "takeover-thread": "src/sharing/takeover-thread.ts" },
  /** CommonJS modules that load a dependency lazily, or the library itself. */
  loaders: {
    "commonjs-loader": "src/commonjs-loader.cts",
    "load-aws-credentials": "src/backup/buckets/load-aws-credentials.cts",
    "load-croner": "src/host/time/load-croner.cts",
    "load-opentelemetry": "src/host/telemetry/load-opentelemetry.cts",
    "load-package": "src/cli/load-package.cts",
    "load-postgres-driver": "src/postgres/load-postgres-driver.cts",
    "load-ws": "src/server/http/load-ws.cts",
  },
  workers: {
    worker: "src/node/threads/worker.ts",
    "disk-worker": "src/storage/thread/disk-worker.ts",
    "lease-worker": "src/remote/lease-worker.ts",
    "backup-worker": "src/open/backup-worker.ts",
    "password-worker": "src/client/auth/password-worker.ts",
  },
};

/**
 * Packages that the CLI loads lazily, each of which becomes one file in dist/ instead of a dependency.
 * Their other files would make up much of an installation.
 */
export const BUNDLED_PACKAGES: readonly string[] = ["cross-spawn", "yaml"];

/**
 * The only user of the ASN.1 packages. It is bundled with them into one file. As a chunk, it would
 * move the bundler's helpers into a file of their own, which every start would load.
 */
const X509_MODULE = "src/host/tls/node-x509.ts";

/**
 * Node spends a millisecond or two on each file that it loads, so the code that runs at startup is
 * gathered into a few chunks. Each takes these files and directories under src/, and whatever they
 * import that is not in an earlier chunk. test/package/startup.integration.test.ts checks the result.
 */
const CHUNKS = {
  // What Engine.open needs of the client before it starts its threads. The rest loads while they start.
  "client-base": [
    ...["calls/client-context", "close-deadline", "logger", "validation", "scope/signal-handler", "settings"].map(
      (name) => `client/${name}`,
    ),
    ...["latency-histogram", "raft/configuration-codec", "raft/entry"].map((name) => `core/${name}`),
    ...["backoff", "node-clock", "time-text", "time-units"].map((name) => `host/time/${name}`),
    ...["certificate-rules", "der", "node-pem"].map((name) => `host/tls/${name}`),
    "features/machines/client/define-machine",
    "features/machines/limits",
    "host/files/node-file-system",
    "host/ipc/node-private-pipe",
    "host/network/address",
    "host/node-random",
    "host/node-runtime",
    "host/telemetry/log-rate-limiter",
    "host/threads/node-thread-environment",
    "protocol/call-table",
    "protocol/limits",
    "thread-files",
  ],
  // tsx rewrites every file that contains import(), at a cost that grows with its size.
  "client-imports": ["client/data/load-history", "features/lazy-modules"],
  "client-core": [
    "client/client-core",
    "client/operations",
    "client/traced-operations",
    "core/key-spans",
    "features/client",
    "host/telemetry/node-tracing",
    "protocol/resumable-watch",
  ],
  rpc: ["rpc/grpc/client", "wire/"],
  // The CLI needs these without an engine or a server, and connect() must not load them. It is small enough for import().
  "engine-limits": [
    "engine/lazy-imports",
    "engine/limits",
    ...["backup", "discovery", "node", "options", "sharing", "storage"].map((name) => `${name}/limits`),
    "options/setting-values",
    "options/variables",
    "postgres/connection",
    "protocol/processes/process-messages",
    "sharing/shared-directory",
  ],
  "server-constants": [
    "features/machines/client/json-calls",
    "server/limits",
    "server/grpc/versions",
    "server/grpc/etcd-errors",
    "snapshot-file/format",
  ],
  // Most of what Engine.open needs at first. The modules that call import() are in the next chunk, for tsx's sake.
  "engine-base": [
    "engine/engine-internals",
    "open/factory",
    "options/resolve-options",
    "client/urgent-log",
    "host/files/node-line-output",
    "node/call-errors",
    "node/threads/thread-port",
    "sharing/node-options",
    "sharing/process-leases",
    "storage/data-directory-lock",
  ],
  // What reads variables, for Engine.open and the CLI alike.
  settings: ["member-options", "peer-settings", "server-settings", "settings-reader", "variable-names"].map(
    (name) => `options/${name}`,
  ),
  "engine-open": ["sharing/open-shared-engine"],
  // A bucket needs the proxy, which would otherwise bring the whole server with it.
  engine: ["engine/embedded-engine", "member/member", "host/network/node-proxy"],
  "data-directory": ["member/directory-lock", "member/member-identity"],
  // Small modules that a starting replica shares with the backup.
  "backup-base": ["backup/hedge", "backup/log-tail", "backup/upload/forwarded-bucket", "node/consensus/failed-entry"],
  "server-core": ["server/serve"],
  "cli-base": ["cli/connection", "cli/limits", "cli/process-io", "cli/run-command", "cli/waiting"],
  // What `serve` shares with the other commands, except those on keys.
  "cli-core": ["cli/commands/serve-command", "cli/config/listener-config", "cli/root-recovery", "cli/certificates/pem-file"],
  "web-sessions": ["features/web-sessions/client/web-session-store"],
};

/** The module that looks for the worker bundles in its own directory. */
export const WORKER_LOCATOR = "src/thread-files.ts";

const root = import.meta.dirname;

export const sourcePath = (source: string): string => path.join(root, source);

const inputOf = (entries: Readonly<Record<string, string>>): Record<string, string> =>
  Object.fromEntries(Object.entries(entries).map(([name, source]) => [name, sourcePath(source)]));

/** Returns a comment with the licenses of the packages in a chunk, as those licenses require. */
export function licenses({ moduleIds }: { readonly moduleIds: readonly string[] }): string {
  const bundled = new Set(moduleIds.flatMap((id) => /^.*[\\/]node_modules[\\/](?:@[^\\/]+[\\/])?[^\\/]+/.exec(id) ?? []));
  const notices = [...bundled].map((directory) => {
    const file = readdirSync(directory).find((name) => /^licen[sc]e/i.test(name));
    const text = file === undefined ? "" : readFileSync(path.join(directory, file), "utf8");
    return `/*\n${path.basename(directory)}\n\n${text.replaceAll("*/", "* /").trim()}\n*/`;
  });
  return notices.join("\n");
}

/**
 * Keeps the CommonJS modules that load a dependency lazily in separate files. Inside an ES module,
 * their require() would become createRequire(), which an application's bundler cannot follow.
 */
const keepCommonJs: Plugin = {
  name: "keep-commonjs",
  resolveId: (source) => (/\.c[jt]s$/.test(source) ? { id: `./${path.parse(source).name}.cjs`, external: true } : null),
};

const useX509Bundle: Plugin = {
  name: "use-x509-bundle",
  resolveId: (source, importer = root) =>
    path.resolve(path.dirname(importer), source) === sourcePath(X509_MODULE) ? { id: "./x509.cjs", external: true } : null,
};

const useBundledPackages: Plugin = {
  name: "use-bundled-packages",
  resolveId: (source) => (BUNDLED_PACKAGES.includes(source) ? { id: `./${source}.cjs`, external: true } : null),
};

export const INPUT_OPTIONS: InputOptions = {
  cwd: root,
  platform: "node",
  tsconfig: false,
  // As in Node.js, only `import type` is erased, so the modules run in the same order here and from their source.
  transform: { typescript: { onlyRemoveTypeImports: true }, jsx: { runtime: "automatic", importSource: "preact" } },
};
// Despite the option's name, "dce-only" is Rolldown's default: it drops dead code, and keeps names and line breaks.
// V8 stores a whole file with two bytes per character if one of them needs that.
const output: OutputOptions = { dir: path.join(root, "dist"), comments: false, minify: "dce-only", charset: "ascii" };
// Chunks stay next to the worker bundles, which they locate by relative URL.
const shared: OutputOptions = { ...output, minifyInternalExports: false, postFooter: licenses };
const codeSplitting = {
  groups: Object.entries(CHUNKS).map(([name, sources], index, all) => ({
    name,
    test: (id: string) =>
      sources.some((source) => id.startsWith(sourcePath(`src/${source}${source.endsWith("/") ? "" : ".ts"}`))),
    priority: all.length - index,
  })),
};

/** Returns the modules that entry points import statically, at any depth, except for the adapters' own. */
export function importsOf(sources: readonly string[]): ReadonlySet<string> {
  const entries = sources.map((source) => sourcePath(source));
  const modules = new Set(entries);
  for (const file of modules)
    for (const [, name] of readFileSync(file, "utf8").matchAll(/^(?:import|export) (?!type )[^;=(]*"(\.[^"]+\.ts)";$/gm))
      modules.add(path.resolve(path.dirname(file), name!));
  return new Set([...modules].filter((file) => !entries.includes(file) && !/[\\/]adapters[\\/]/.test(path.relative(root, file))));
}

const packages = Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies });
const external = (id: string): boolean => packages.some((name) => id === name || id.startsWith(`${name}/`));

/** scripts/bundle.ts compresses its output, so this is not among the default export's bundles. */
export const DASHBOARD_BUNDLE: BuildOptions = {
  ...INPUT_OPTIONS,
  platform: "browser",
  input: inputOf(ENTRY_POINTS.browser),
  write: false,
  output: { format: "esm", minify: true, comments: false, postFooter: licenses },
};

/** Returns the bundles. It reads the generated sources, whereas importing this module does not. */
export default (): BuildOptions[] => [
  {
    ...INPUT_OPTIONS,
    input: inputOf({ ...ENTRY_POINTS.library, ...ENTRY_POINTS.cli, ...ENTRY_POINTS.threads }),
    external,
    makeAbsoluteExternalsRelative: false,
    plugins: [keepCommonJs, useX509Bundle],
    output: { ...shared, format: "esm", codeSplitting },
  },
  // Each worker is self-contained, because an application's bundler copies it as a single file.
  ...Object.entries(ENTRY_POINTS.workers).map(([name, source]): BuildOptions => ({
    ...INPUT_OPTIONS,
    input: { [name]: sourcePath(source) },
    // The backup thread loads the application's driver, if it can.
    external: ["pg", "postgres"],
    output: { ...output, format: "esm", entryFileNames: "[name].mjs", codeSplitting: false, postFooter: licenses },
  })),
  ...Object.entries(ENTRY_POINTS.loaders).map(([name, source]): BuildOptions => ({
    ...INPUT_OPTIONS,
    input: { [name]: sourcePath(source) },
    external,
    makeAbsoluteExternalsRelative: false,
    plugins: [useBundledPackages],
    output: { ...output, format: "cjs", entryFileNames: "[name].cjs" },
  })),
  ...[
    ...BUNDLED_PACKAGES.map((name) => ({ [name]: fileURLToPath(import.meta.resolve(name)) })),
    { x509: sourcePath(X509_MODULE) },
  ].map((input): BuildOptions => ({
    ...INPUT_OPTIONS,
    input,
    output: { ...output, format: "cjs", strict: true, entryFileNames: "[name].cjs", postFooter: licenses },
  })),
];
