// Builds the CLI into one file, together with the Node.js that runs this script: `node build.ts [DIRECTORY]`.
// The bundles are embedded as assets, because unpacking them would need a writable directory that no other user can tamper with.
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { compileFunction } from "node:vm";
import { build, type BuildOptions, type OutputChunk, type Plugin } from "rolldown";
import manifest from "../../package.json" with { type: "json" };
import {
  BUNDLED_PACKAGES,
  ENTRY_POINTS,
  INPUT_OPTIONS,
  WORKER_LOCATOR,
  importsOf,
  licenses,
  sourcePath,
} from "../../rolldown.config.ts";
import { root } from "../prepare.ts";
import { startScript } from "./start-script.ts";

/** Few processes load these, and those then wait for a network, so a code cache is not worth its size. */
const UNCACHED_PACKAGES = ["pg", "@aws-sdk/credential-provider-node"];
/** The file cannot load packages from disk, so it includes the optional ones that the CLI can use. */
const PACKAGES = [...Object.keys(manifest.dependencies), ...BUNDLED_PACKAGES, ...UNCACHED_PACKAGES];
/** The loader fails to find these, which their callers expect. */
const OMITTED_PACKAGES = ["postgres", "pg-native", "@opentelemetry/api", "bufferutil", "utf-8-validate"];
/** For those packages. Our own code keeps its names and lines, for stack traces. */
const MINIFY = { compress: false, mangle: { toplevel: true, keepNames: true }, codegen: { removeWhitespace: true } };

const here = (name: string): string => path.join(root, "scripts/executable", name);

/** Resolves to CommonJS chunks, because the executable's own ES module can import only built-in modules. */
async function bundle(input: Record<string, string>, { output, ...options }: BuildOptions = {}): Promise<OutputChunk[]> {
  const result = await build({
    ...INPUT_OPTIONS,
    input,
    write: false,
    external: (id, importer) => importer !== undefined && (PACKAGES.includes(id) || OMITTED_PACKAGES.includes(id)),
    checks: { ineffectiveDynamicImport: false, mixedExports: false },
    ...options,
    output: {
      format: "cjs",
      strict: true,
      dynamicImportInCjs: false,
      codeSplitting: false,
      entryFileNames: "[name]",
      comments: false,
      charset: "ascii",
      ...output,
    },
  });
  return result.output.filter((file) => file.type === "chunk");
}

function bundleCli(): Promise<OutputChunk[]> {
  const [locator, replacement] = [sourcePath(WORKER_LOCATOR), here("thread-files.ts")];
  const embedThreads: Plugin = {
    name: "embed-threads",
    resolveId: (source, importer = replacement) =>
      importer !== replacement && path.resolve(path.dirname(importer), source) === locator ? replacement : null,
  };
  // A call into another chunk goes through a getter, so all of a server's request path is in one.
  const server = importsOf([ENTRY_POINTS.threads["server-thread"], "src/cli/serve-main.ts"]);
  return bundle(
    { main: here("main.ts"), "server-thread": sourcePath(ENTRY_POINTS.threads["server-thread"]) },
    { plugins: [embedThreads], output: { codeSplitting: { groups: [{ name: "server", test: (id) => server.has(id) }] } } },
  );
}

/** Embeds each chunk and its V8 code cache, which pass through `directory`. */
function writeExecutable(file: string, chunks: readonly OutputChunk[], directory: string): void {
  const assets: Record<string, string> = {};
  const add = (name: string, content: string | Uint8Array): void =>
    writeFileSync((assets[name] = path.join(directory, encodeURIComponent(name))), content);
  add("loader", readFileSync(here("loader.cjs")));
  for (const { fileName, code } of chunks) {
    add(fileName, code);
    if (UNCACHED_PACKAGES.includes(fileName)) continue;
    const parameters = ["exports", "require", "module", "__filename", "__dirname"];
    // oxlint-disable-next-line typescript/no-deprecated -- its replacement exists only for scripts
    add(`${fileName}.cache`, compileFunction(code, parameters, { produceCachedData: true }).cachedData!);
  }
  writeFileSync(path.join(directory, "start.cjs"), startScript("main"));
  const config = { main: "start.cjs", output: file, assets, disableExperimentalSEAWarning: true };
  writeFileSync(path.join(directory, "config.json"), JSON.stringify(config));
  execFileSync(process.execPath, ["--build-sea", "config.json"], { cwd: directory, stdio: "pipe" });
  // Apple's processors run only signed code, for which an ad hoc signature suffices.
  if (process.platform === "darwin") execFileSync("codesign", ["--force", "--sign", "-", file]);
}

function collectLicenses(chunks: readonly OutputChunk[]): string {
  const ofNode = ["../LICENSE", "LICENSE"].map((name) => path.join(path.dirname(process.execPath), name)).find(existsSync);
  return [
    readFileSync(path.join(root, "LICENSE"), "utf8"),
    licenses({ moduleIds: chunks.flatMap(({ moduleIds }) => moduleIds) }),
    ofNode === undefined
      ? `Node.js: https://github.com/nodejs/node/blob/${process.version}/LICENSE`
      : readFileSync(ofNode, "utf8"),
  ].join("\n\n");
}

if (Object.entries(process.config.variables).some(([name, value]) => name.startsWith("node_shared") && value === true)) {
  process.stderr.write(`${process.execPath} needs shared libraries, which the file would lack. Use Node.js from nodejs.org.\n`);
  process.exit(1);
}
const directory = path.resolve(process.argv[2] ?? path.join(root, "release"));
const file = path.join(directory, process.platform === "win32" ? "d-engine.exe" : "d-engine");
const bundles = await Promise.all([
  bundleCli(),
  ...Object.entries(ENTRY_POINTS.workers).map(([name, source]) => bundle({ [name]: sourcePath(source) }, { external: [] })),
  ...PACKAGES.map((name) => bundle({ [name]: name }, { output: { minify: MINIFY } })),
]);
const scratch = mkdtempSync(path.join(os.tmpdir(), "d-engine-executable-"));
try {
  mkdirSync(directory, { recursive: true });
  // A running copy cannot be overwritten.
  rmSync(file, { force: true });
  writeExecutable(file, bundles.flat(), scratch);
  writeFileSync(path.join(directory, "LICENSES.txt"), collectLicenses(bundles.flat()));
} finally {
  rmSync(scratch, { recursive: true, force: true });
}
process.stdout.write(`${file}\n`);
