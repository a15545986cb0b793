/** Finds the TypeScript blocks of the Markdown documents, and runs them as an application would. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdirSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { transformSync } from "esbuild";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { ROOT, readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { IS_WINE } from "../support/platform.ts";

/** Lists the files under a directory of the repository, except for installed packages. */
export function listFiles(directory: string): readonly string[] {
  return readdirSync(path.join(ROOT, directory), { withFileTypes: true }).flatMap((entry) => {
    const file = `${directory}/${entry.name}`;
    return entry.isFile() ? [file] : entry.isDirectory() && !/^(?:node_modules|target)$/.test(entry.name) ? listFiles(file) : [];
  });
}

/** The documents whose TypeScript blocks are programs. */
export const DOCUMENTS: readonly string[] = [...readdirSync(ROOT), ...["bench", "docs", "src"].flatMap(listFiles)].filter(
  // src/core/raft/raft.loop.test.ts runs the block of that directory.
  (name) => name.endsWith(".md") && name !== "src/core/raft/README.md",
);

/** What is written for users, as opposed to the pages for contributors and the CLI's help. */
export const USER_PAGES: readonly string[] = DOCUMENTS.filter(
  (name) => !/^(?:ARCHITECTURE|CONTRIBUTING|docs\/(?:reference\/cli|design|formats)|(?:bench|src)\/.*)\.md$/.test(name),
);

/** Returns the text under a heading, up to the next heading of the same or a higher level. */
export function readSection(document: string, heading: string): string {
  const [, level, text] = new RegExp(`^(#+) ${RegExp.escape(heading)}\n([^]*)`, "m").exec(readText(document)) ?? [];
  assert.ok(level !== undefined && text !== undefined, `${document} has no section "${heading}"`);
  return text.split(new RegExp(`^#{2,${level.length}} `, "m"))[0]!;
}

export interface Block {
  readonly document: string;
  readonly line: number;
  /** The whole module, including what the page hides. */
  readonly code: string;
  /** False if the block is marked "no-run". */
  readonly isRunnable: boolean;
}

/** A block, with its optional `<!-- setup CODE -->` before it and `<!-- check CODE -->` after it. */
const BLOCK = /(?:^<!-- setup\s((?:(?!-->)[^])*)-->\n+)?^```ts(.*)\n([^]*?)^```$(?:\n+<!-- check\s([^]*?)-->)?/gm;

/** Adds the names that an example may use without declaring them. With `cluster`, `engine` is its first member. */
function withAmbientNames(code: string): string {
  const lacks = (name: string, use: RegExp): boolean =>
    use.test(code) && !new RegExp(`(?:const|using|import) ${name}\\b|import \\{[^}]*\\b${name}\\b`).test(code);
  const hasCluster = lacks("cluster", /(?<![\w.])cluster\.\w/);
  const lines = [];
  if (lacks("assert", /\bassert[.(]/)) lines.push('import assert from "node:assert/strict";');
  if (lacks("Engine", /\bEngine\./)) lines.push('import { Engine } from "d-engine";');
  if (hasCluster) lines.push('await using cluster = await (await import("d-engine/testing")).createTestCluster({ seed: 1 });');
  if (lacks("engine", /(?<![\w.-])engine(?:\.\w|[,)]| \})/))
    lines.push(
      hasCluster
        ? 'const engine = cluster.engine("n1");'
        : 'await using engine = await (await import("d-engine")).Engine.open({ dataDir: "memory:", thread: "inline" });',
    );
  return `${lines.join(" ")}\n${code}`;
}

export function extractBlocks(document: string): readonly Block[] {
  const text = readText(document);
  return [...text.matchAll(BLOCK)].map(({ 1: setup = "", 2: flags = "", 3: code = "", 4: check = "", index }) => ({
    document,
    line: text.slice(0, index).split("\n").length,
    code: withAmbientNames([setup, code, check].join("\n")),
    isRunnable: !flags.includes("no-run"),
  }));
}

/** The other packages that a block may use. */
const LINKED_PACKAGES: readonly string[] = [
  "@opentelemetry",
  "@types",
  "zod",
  "bullmq",
  "etcd3",
  "@fastify",
  "@nestjs/common",
  "@nestjs/core",
  "@nestjs/platform-express",
  "@nestjs/terminus",
  "@nestjs/throttler",
  "rxjs",
  "express",
  "express-rate-limit",
  "express-session",
  "fastify",
  "node-cron",
  "pg",
  "postgres",
  "rate-limiter-flexible",
  "socket.io",
  "drizzle-orm",
  "kysely",
];

/** Creates a temporary project in which "d-engine" resolves to this package. */
export function createApplication(): string {
  // Wine has no junctions, but inside the package its own name resolves without one.
  if (IS_WINE) return temporaryDirectory(ROOT);
  const directory = temporaryDirectory();
  mkdirSync(path.join(directory, "node_modules/@nestjs"), { recursive: true });
  symlinkSync(ROOT, path.join(directory, "node_modules/d-engine"), "junction");
  for (const name of LINKED_PACKAGES)
    symlinkSync(path.join(ROOT, "node_modules", name), path.join(directory, "node_modules", name), "junction");
  writeFileSync(path.join(directory, "package.json"), JSON.stringify({ type: "module" }));
  return directory;
}

/** Type-checks each block as a module of a strict application. */
export function assertCompiles(
  blocks: readonly Omit<Block, "isRunnable">[],
  directory: string = createApplication(),
  { strictNullChecks = true }: { readonly strictNullChecks?: boolean } = {},
): void {
  for (const [i, { document, line, code }] of blocks.entries())
    writeFileSync(path.join(directory, `block-${i}.ts`), `// ${document}:${line}\n${code}`);
  writeFileSync(
    path.join(directory, "tsconfig.json"),
    JSON.stringify({
      compilerOptions: {
        target: "esnext",
        module: "nodenext",
        strict: true,
        strictNullChecks,
        // Without strictNullChecks, `null` widens to `any`.
        noImplicitAny: strictNullChecks,
        experimentalDecorators: true,
        noEmit: true,
        skipLibCheck: true,
        types: ["node"],
        lib: ["es2026", "esnext.disposable"],
      },
    }),
  );
  const { status, stdout } = spawnSync(process.execPath, [path.join(ROOT, "node_modules/typescript/bin/tsc"), "-p", directory], {
    encoding: "utf8",
  });
  const locations = blocks.map(({ document, line }, i) => `block-${i}.ts is ${document}:${line}`).join("\n");
  assert.equal(status, 0, `${stdout}\n${locations}`);
}

/** Runs blocks one after another, each in its own directory. They share a process, which must exit by itself with status 0. */
export async function runBlocks(
  context: TestContext,
  blocks: readonly Block[],
  environment: Readonly<Record<string, string>> = {},
  cwd: string = createApplication(),
): Promise<void> {
  const tsconfigRaw = { compilerOptions: { experimentalDecorators: true } };
  const steps = blocks.map(({ document, line, code }) => {
    const name = `${path.basename(document, ".md")}-${line}`;
    const directory = path.join(cwd, name);
    mkdirSync(directory);
    const compiled = transformSync(code, { loader: "ts", format: "esm", target: "node26", tsconfigRaw });
    writeFileSync(path.join(directory, "block.js"), compiled.code);
    // This makes it a project of its own, with its own default store.
    writeFileSync(path.join(directory, "pnpm-workspace.yaml"), "");
    return `process.chdir((process.argv[1] = ${JSON.stringify(directory)})); await import("./${name}/block.js");\n`;
  });
  writeFileSync(path.join(cwd, "main.js"), steps.join(""));
  const program = new CliProcess(context, ["main.js"], { command: [process.execPath], cwd, environment });
  assert.equal(await program.exited, 0, `${program.stdout}\n${program.stderr}`);
  assert.doesNotMatch(program.stderr, /DEngineWarning/, "background work failed");
}

/** Only the interop tier installs Keyv, so replacing-redis.interop.test.ts compiles and runs these blocks. */
export const needsKeyv = ({ code }: Block): boolean => /from "(?:keyv|@nestjs\/(?:bullmq|cache-manager))"/.test(code);
/** test/bullmq/import.interop.test.ts runs these blocks, because it has a Redis server. */
export const needsRedis = ({ code }: Block): boolean => code.includes("importFromRedis(");
