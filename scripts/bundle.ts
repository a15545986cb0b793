// Creates dist/: the bundles of rolldown.config.ts, and the type declarations of the public entry points.
// With --coverage, it bundles the instrumented copies of the sources.
import { chmodSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { gzipSync } from "node:zlib";
import { build, type Plugin } from "rolldown";
import createConfigs, { DASHBOARD_BUNDLE, ENTRY_POINTS, sourcePath } from "../rolldown.config.ts";
import { findEdits } from "./commonjs.ts";
import { readInstrumented } from "./coverage-files.ts";
import { reachDeclarations, withoutUnused } from "./declarations.ts";
import { root } from "./prepare.ts";

const dist = path.join(root, "dist");

function write(file: string, text: string): void {
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, text);
}

/**
 * Writes the declarations that the entry points' exports reach. They are marked as CommonJS, which both module
 * formats can import, so one copy suffices.
 */
function writeTypes(): void {
  const directory = path.join(dist, "types");
  write(path.join(directory, "package.json"), '{ "type": "commonjs" }\n');
  for (const [name, source] of Object.entries(ENTRY_POINTS.library)) {
    for (const extension of ["d.ts", "d.mts"])
      write(path.join(directory, `${name}.${extension}`), `export * from "./${source.replace(/ts$/, "js")}";\n`);
  }
  const { modules } = reachDeclarations(Object.values(ENTRY_POINTS.library).map(sourcePath));
  for (const [file, module] of modules)
    write(path.join(directory, path.relative(root, file).replace(/ts$/, "d.ts")), withoutUnused(module));
}

/** Writes the entry points for programs that implement their own require(), such as Jest. */
function writeCommonJs(): void {
  const names = Object.keys(ENTRY_POINTS.library);
  for (const name of names)
    write(path.join(dist, `${name}.cjs`), `module.exports = require("./commonjs-loader.cjs")("./${name}.js");\n`);
  const edits = findEdits(
    names.map((name) => `./${name}.js`),
    (id) => readFileSync(path.join(dist, id), "utf8"),
  );
  write(path.join(dist, "commonjs-edits.json"), JSON.stringify(edits));
}

/** Writes the dashboard's static files as a module, in dist/ and for the sources. */
async function buildDashboard(): Promise<void> {
  const read = (file: string) => readFileSync(path.join(root, file), "utf8");
  const asset = (name: string) => read(`src/dashboard/ui/assets/${name}`);
  const files = {
    "index.html": asset("index.html"),
    "icon.svg": asset("icon.svg"),
    "kubernetes.json": asset("kubernetes.json"),
    "app.css": read("node_modules/uplot/dist/uPlot.min.css") + asset("app.css"),
    "app.js": (await build(DASHBOARD_BUNDLE)).output[0].code,
  };
  const assets = Object.entries(files).map(([name, text]) => [name, gzipSync(text, { level: 9 }).toString("base64")]);
  for (const directory of [dist, sourcePath("src/dashboard")])
    write(path.join(directory, "dashboard-assets.cjs"), `module.exports = ${JSON.stringify(Object.fromEntries(assets))};\n`);
}

const coverage: Plugin | false = process.argv.includes("--coverage") && { name: "coverage", load: readInstrumented };

rmSync(dist, { recursive: true, force: true });
await Promise.all([
  ...createConfigs().map((config) => build({ ...config, plugins: [config.plugins, coverage] })),
  buildDashboard(),
]);
for (const name of Object.keys(ENTRY_POINTS.cli)) chmodSync(path.join(dist, `${name}.js`), 0o755);
writeCommonJs();
writeTypes();
for (const name of Object.keys(ENTRY_POINTS.workers)) write(path.join(dist, `types/${name}.d.mts`), "export {};\n");
