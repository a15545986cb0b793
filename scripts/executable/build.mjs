// Builds the CLI into one file, together with the Node.js that runs this script: `node build.mjs [DIRECTORY]`.
// See docs/decisions/169-embed-the-bundles-in-one-executable.md.
import { execFileSync } from "node:child_process";
import { chmodSync, copyFileSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { compileFunction } from "node:vm";
import { inject } from "postject";
import { build } from "rolldown";
import { BUNDLED_PACKAGES, ENTRY_POINTS, WORKER_LOCATOR, compiled, importsOf, licenses } from "../../rolldown.config.mjs";
import { root } from "../prepare.mjs";
import { startScript } from "./start-script.mjs";

const { dependencies } = JSON.parse(readFileSync(path.join(root, "package.json"), "utf8"));
/** The file cannot load packages from disk, so it includes the optional ones that the CLI can use. */
const PACKAGES = [...Object.keys(dependencies), ...BUNDLED_PACKAGES, "pg", "@aws-sdk/credential-provider-node"];
/** The loader fails to find these, which their callers expect. */
const OMITTED_PACKAGES = ["postgres", "pg-native", "@opentelemetry/api", "bufferutil", "utf-8-validate"];
/** For those packages. Our own code keeps its names and lines, for stack traces. */
const MINIFY = { compress: false, mangle: { toplevel: true, keepNames: true }, codegen: { removeWhitespace: true } };
const FUSE = "NODE_SEA_FUSE_fce680ab2cc467b6e072b8b5df1996b2";

const here = (name) => path.join(root, "scripts/executable", name);

/** Resolves to CommonJS chunks, which is the only format that a single executable of Node.js 24 can load from memory. */
async function bundle(input, { output, ...options } = {}) {
  const result = await build({
    input,
    cwd: root,
    platform: "node",
    tsconfig: false,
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
  return result.output;
}

function bundleCli() {
  const [locator, replacement] = [compiled(WORKER_LOCATOR), here("thread-files.mjs")];
  const embedThreads = {
    name: "embed-threads",
    resolveId: (source, importer = replacement) =>
      importer !== replacement && path.resolve(path.dirname(importer), source) === locator ? replacement : null,
  };
  // A call into another chunk goes through a getter, so all of a server's request path is in one.
  const server = importsOf([ENTRY_POINTS.threads["server-thread"], "src/cli/serve-main.ts"]);
  return bundle(
    { main: here("main.mjs"), "server-thread": compiled(ENTRY_POINTS.threads["server-thread"]) },
    { plugins: [embedThreads], output: { codeSplitting: { groups: [{ name: "server", test: (id) => server.has(id) }] } } },
  );
}

/** Writes each chunk and its V8 code cache, and returns the blob that Node.js makes of them. */
function createBlob(chunks, directory) {
  const assets = {};
  const add = (name, content) => writeFileSync((assets[name] = path.join(directory, encodeURIComponent(name))), content);
  add("loader", readFileSync(here("loader.cjs")));
  for (const { fileName, code } of chunks) {
    add(fileName, code);
    const parameters = ["exports", "require", "module", "__filename", "__dirname"];
    // oxlint-disable-next-line typescript/no-deprecated -- its replacement exists only for scripts
    add(`${fileName}.cache`, compileFunction(code, parameters, { produceCachedData: true }).cachedData);
  }
  writeFileSync(path.join(directory, "start.cjs"), startScript("main"));
  const config = { main: "start.cjs", output: "blob", assets, disableExperimentalSEAWarning: true };
  writeFileSync(path.join(directory, "config.json"), JSON.stringify(config));
  execFileSync(process.execPath, ["--experimental-sea-config", "config.json"], { cwd: directory, stdio: "pipe" });
  return readFileSync(path.join(directory, "blob"));
}

async function writeExecutable(file, blob) {
  const codesign = (...args) => process.platform === "darwin" && execFileSync("codesign", [...args, file]);
  copyFileSync(process.execPath, file);
  chmodSync(file, 0o755);
  codesign("--remove-signature");
  await inject(file, "NODE_SEA_BLOB", blob, { sentinelFuse: FUSE, machoSegmentName: "NODE_SEA" });
  // Apple's processors run only signed code, for which an ad hoc signature suffices.
  codesign("--sign", "-");
}

function collectLicenses(chunks) {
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
  ...Object.entries(ENTRY_POINTS.workers).map(([name, source]) => bundle({ [name]: compiled(source) }, { external: [] })),
  ...PACKAGES.map((name) => bundle({ [name]: name }, { output: { minify: MINIFY } })),
]);
const scratch = mkdtempSync(path.join(os.tmpdir(), "d-engine-executable-"));
try {
  mkdirSync(directory, { recursive: true });
  // A running copy cannot be overwritten.
  rmSync(file, { force: true });
  await writeExecutable(file, createBlob(bundles.flat(), scratch));
  writeFileSync(path.join(directory, "LICENSES.txt"), collectLicenses(bundles.flat()));
} finally {
  rmSync(scratch, { recursive: true, force: true });
}
const { canSharePort } = await import("../../build/src/server/listeners.js");
if (process.platform === "linux" && !canSharePort())
  process.stderr.write(`With Node.js ${process.version}, it has one server thread. For more, build it with Node.js 24.\n`);
process.stdout.write(`${file}\n`);
