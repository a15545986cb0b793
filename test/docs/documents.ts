/** Finds the TypeScript blocks of the Markdown documents, and runs them as an application would. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdirSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { transform } from "esbuild";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { ROOT, readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { IS_WINE } from "../support/platform.ts";

export const DOCUMENTS: readonly string[] = [
  ...readdirSync(ROOT),
  ...readdirSync(path.join(ROOT, "docs"), { recursive: true, encoding: "utf8" }).map(
    (name) => `docs/${name.replaceAll(path.sep, "/")}`,
  ),
].filter((name) => name.endsWith(".md"));

export interface Block {
  readonly document: string;
  readonly line: number;
  readonly code: string;
  /** False if the block is marked "no-run". */
  readonly isRunnable: boolean;
}

export function extractBlocks(document: string): readonly Block[] {
  const text = readText(document);
  return [...text.matchAll(/^```ts([^\n]*)\n([\s\S]*?)^```$/gm)].map((match) => ({
    document,
    line: text.slice(0, match.index).split("\n").length,
    code: match[2] ?? "",
    isRunnable: !(match[1] ?? "").includes("no-run"),
  }));
}

/** The other packages that a block may use. */
const LINKED_PACKAGES: readonly string[] = [
  "@opentelemetry",
  "@types",
  "zod",
  "etcd3",
  "@fastify",
  "@nestjs",
  "express",
  "express-rate-limit",
  "express-session",
  "fastify",
  "node-cron",
  "rate-limiter-flexible",
];

/** Creates a temporary project in which "d-engine" resolves to this package. */
export function createApplication(): string {
  // Wine has no junctions, but inside the package its own name resolves without one.
  if (IS_WINE) return temporaryDirectory(ROOT);
  const directory = temporaryDirectory();
  mkdirSync(path.join(directory, "node_modules"));
  symlinkSync(ROOT, path.join(directory, "node_modules/d-engine"), "junction");
  for (const name of LINKED_PACKAGES)
    symlinkSync(path.join(ROOT, "node_modules", name), path.join(directory, "node_modules", name), "junction");
  writeFileSync(path.join(directory, "package.json"), JSON.stringify({ type: "module" }));
  return directory;
}

/** Type-checks each block as a module of a strict application. */
export function assertCompiles(blocks: readonly Omit<Block, "isRunnable">[]): void {
  const directory = createApplication();
  for (const [i, { document, line, code }] of blocks.entries()) {
    const imports = code.includes("import ") ? "" : 'import { Engine } from "d-engine"; ';
    writeFileSync(path.join(directory, `block-${i}.ts`), `// ${document}:${line}\n${imports}${code}`);
  }
  writeFileSync(
    path.join(directory, "tsconfig.json"),
    JSON.stringify({
      compilerOptions: {
        target: "es2023",
        module: "nodenext",
        strict: true,
        experimentalDecorators: true,
        noEmit: true,
        skipLibCheck: true,
        types: ["node"],
        lib: ["es2023", "esnext.disposable"],
      },
    }),
  );
  const { status, stdout } = spawnSync(process.execPath, [path.join(ROOT, "node_modules/typescript/bin/tsc"), "-p", directory], {
    encoding: "utf8",
  });
  const locations = blocks.map(({ document, line }, i) => `block-${i}.ts is ${document}:${line}`).join("\n");
  assert.equal(status, 0, `${stdout}\n${locations}`);
}

/** Runs a block in its own process, which must exit with status 0. */
export async function runBlock(context: TestContext, { code }: Block): Promise<void> {
  const cwd = createApplication();
  const tsconfigRaw = { compilerOptions: { experimentalDecorators: true } };
  writeFileSync(
    path.join(cwd, "block.js"),
    (await transform(code, { loader: "ts", format: "esm", target: "node20", tsconfigRaw })).code,
  );
  const program = new CliProcess(context, ["block.js"], { command: [process.execPath], cwd });
  assert.equal(await program.exited, 0, `${program.stdout}\n${program.stderr}`);
}
