// Creates dist/ from the compiler's output: the bundles of rolldown.config.mjs, and the type
// declarations of the public entry points.
import { chmodSync, copyFileSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { gzipSync } from "node:zlib";
import { build } from "rolldown";
import createConfigs, { DASHBOARD_BUNDLE, ENTRY_POINTS, WORKER_LOCATOR, compiled } from "../rolldown.config.mjs";
import { reachDeclarations, withoutUnused } from "./declarations.mjs";
import { root } from "./prepare.mjs";

const dist = path.join(root, "dist");

function write(file, text) {
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(file, text);
}

/**
 * Copies the declarations that the entry points' exports reach. They are marked as CommonJS, which both module
 * formats can import, so one copy suffices.
 */
function copyTypes() {
  const directory = path.join(dist, "types");
  write(path.join(directory, "package.json"), '{ "type": "commonjs" }\n');
  for (const [name, source] of Object.entries(ENTRY_POINTS.library)) {
    for (const extension of ["d.ts", "d.mts"])
      write(path.join(directory, `${name}.${extension}`), `export * from "./${source.replace(/ts$/, "js")}";\n`);
  }
  const { modules } = reachDeclarations(Object.values(ENTRY_POINTS.library).map((source) => compiled(source, ".d.ts")));
  for (const [file, module] of modules)
    write(path.join(directory, path.relative(path.join(root, "build"), file)), withoutUnused(module));
}

/** Writes the dashboard's static files next to the worker bundles, in dist/ and for the unbundled modules. */
async function buildDashboard() {
  const read = (file) => readFileSync(path.join(root, file), "utf8");
  const asset = (name) => read(`src/dashboard/ui/assets/${name}`);
  const files = {
    "index.html": asset("index.html"),
    "icon.svg": asset("icon.svg"),
    "kubernetes.json": asset("kubernetes.json"),
    "app.css": read("node_modules/uplot/dist/uPlot.min.css") + asset("app.css"),
    "app.js": (await build(DASHBOARD_BUNDLE)).output[0].code,
  };
  const assets = Object.entries(files).map(([name, text]) => [name, gzipSync(text, { level: 9 }).toString("base64")]);
  for (const directory of [dist, compiled("src/dashboard")])
    write(path.join(directory, "dashboard-assets.cjs"), `module.exports = ${JSON.stringify(Object.fromEntries(assets))};\n`);
}

rmSync(dist, { recursive: true, force: true });
await Promise.all([...createConfigs().map((config) => build(config)), buildDashboard()]);
for (const name of Object.keys(ENTRY_POINTS.cli)) chmodSync(path.join(dist, `${name}.js`), 0o755);
copyTypes();
for (const name of Object.keys(ENTRY_POINTS.workers)) {
  write(path.join(dist, `types/${name}.d.mts`), "export {};\n");
  // Unit tests run the unbundled modules, but start the workers that ship.
  copyFileSync(path.join(dist, `${name}.mjs`), path.join(path.dirname(compiled(WORKER_LOCATOR)), `${name}.mjs`));
}
for (const name of Object.keys(ENTRY_POINTS.threads))
  write(path.join(path.dirname(compiled(WORKER_LOCATOR)), `${name}.js`), `import "../../dist/${name}.js";\n`);
