// Builds the package's bundles.
//
// The worker bundles are self-contained, so that a bundler can copy them next to an application's
// bundle (src/thread-files.ts). dist/commonjs holds a CommonJS copy of the whole package for
// programs that implement their own require(), such as Jest. Node's own require() can load the ES
// modules.
//
// The compiler emits one-line stubs, named like the worker bundles, that load the module from
// dist/. They take over after a bare `tsc -b`, so that tests never run stale code. This script
// deletes their build info, which forces the compiler to emit them every time.
import { appendFileSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";

/** Entry module of each worker bundle. */
const threads = {
  worker: "dist/node/threads/worker.js",
  "disk-worker": "dist/storage/thread/disk-worker.js",
  "front-worker": "dist/server/threads/front-worker.js",
  "lease-worker": "dist/remote/lease-worker.js",
  "password-worker": "dist/client/auth/password-worker.js",
};

/** Hot threads, whose bundles are rewritten for speed. */
const busyThreads = ["worker", "disk-worker"];

/** Entry module of each `d-engine serve` script. */
const scripts = {
  program: "dist/cli/serving/serve-main.js",
  worker: threads.worker,
  "disk-worker": threads["disk-worker"],
  "front-worker": threads["front-worker"],
};

/**
 * Modules that a server rarely or never needs. They are excluded from the scripts, along with
 * anything only they import, and are loaded from dist/ with a second copy of their dependencies.
 */
const rareModules = ["./dist/client/opening/recover.js", "./dist/node/threads/inline-port.js", "./dist/cli/certificates/x509.js"];
/** Imports that a script loads lazily. A server that uses neither TLS nor host names needs none. */
const rareImports = /^(?:node:(?:child_process|dns|dns\/promises|fs\/promises|https|tls)|\.\.\/.*)$/;

/** Public entry points. Must match package.json. */
const entries = {
  index: "./index.js",
  client: "./remote/index.js",
  raft: "./raft.js",
  server: "./server/index.js",
  storage: "./storage/index.js",
  testing: "./testing/index.js",
};

/** Bundles the compiled files. Returns an error message, or undefined on success. */
export function bundle(root) {
  // Load esbuild lazily, because this module is imported before dependencies are installed.
  const { buildSync, stop } = createRequire(import.meta.url)("esbuild");
  const common = {
    absWorkingDir: root,
    bundle: true,
    platform: "node",
    target: "node20",
    legalComments: "none",
    logLevel: "silent",
  };
  try {
    const { metafile } = buildSync({
      ...common,
      entryPoints: threads,
      outdir: "dist",
      outExtension: { ".js": ".mjs" },
      allowOverwrite: true,
      format: "esm",
      // ws is CommonJS and loads Node's built-in modules with require().
      banner: { js: 'import { createRequire } from "node:module";\nconst require = createRequire(import.meta.url);' },
      metafile: true,
    });
    for (const [output, { inputs }] of Object.entries(metafile.outputs))
      appendFileSync(path.join(root, output), licenses(root, inputs));
    for (const name of busyThreads) {
      const file = path.join(root, `dist/${name}.mjs`);
      writeFileSync(file, tune(readFileSync(file, "utf8"), name, common, buildSync));
    }
    prepareScripts(root, common, buildSync);
    // All entry points share one bundle, because an object opened through one may be passed to
    // another. Each is evaluated on first use.
    const parts = Object.entries(entries).map(([name, file]) => `get ${name}() { return require("${file}"); }`);
    buildSync({
      ...common,
      stdin: { contents: `module.exports = { ${parts.join(", ")} };`, resolveDir: path.join(root, "dist") },
      outfile: "dist/commonjs/package.cjs",
      packages: "external",
      format: "cjs",
      define: { "import.meta.url": "moduleUrl" },
      banner: {
        js: 'const moduleUrl = require("node:url").pathToFileURL(require("node:path").join(__dirname, "../index.js")).href;',
      },
    });
    for (const name of Object.keys(entries))
      writeFileSync(path.join(root, `dist/commonjs/${name}.cjs`), `module.exports = require("./package.cjs").${name};\n`);
    copyTypes(path.join(root, "dist"), path.join(root, "dist/commonjs/types"));
  } catch (error) {
    return String(error);
  } finally {
    // Otherwise esbuild's 160 MB service process would live as long as `npm start` does.
    void stop();
  }
  rmSync(path.join(root, "dist/.workers.tsbuildinfo"), { force: true });
  return undefined;
}

/**
 * Rewrites a hot thread's bundle so that V8 can inline its small functions.
 *
 * esbuild turns module-level constants into variables, which V8 must load on every use, so they are
 * turned back into constants. Every private method call incurs a brand check. Since these objects
 * are never exposed to users, private members become plain ones prefixed with "$".
 */
function tune(code, name, common, buildSync) {
  // Same-named private members of a class and its superclass would collide after the rewrite.
  if (/\bclass (\w+ )?extends (?!Error\b)/.test(code)) throw new Error(`${name} has a class with a parent: see tune()`);
  const contents = withConstants(code).replaceAll(/(?<=[\w)\]?]\.|^ {2}(?:static |async |get |set |\*)*)#(?=[a-zA-Z])/gm, "$");
  // Throws if a constant is reassigned or a private member was missed.
  buildSync({ ...common, stdin: { contents }, format: "esm", write: false });
  return contents;
}

/** Turns every module-level variable whose name is never reassigned into a constant. */
function withConstants(code) {
  const changes = code.matchAll(/(?<!(?:var|let|const) |[.\w$])(\w+)(?: (?:[-+*/%&|^?]*|<<|>>>?)= |\+\+|--)|(?:\+\+|--)(\w+)/g);
  const changed = new Set([...changes].map(([, before, after]) => before ?? after));
  return code.replaceAll(/^var (?=(\w+) = )/gm, (all, name) => (changed.has(name) ? all : "const "));
}

/** Rewrites a script to load each of `rareImports` on first use. */
function withLazyImports(code) {
  const lazy = new Map();
  return code
    .replaceAll(/^var (import_\w+) = (require\("([^"]+)"\));$/gm, (all, name, call, module) => {
      if (!rareImports.test(module)) return all;
      lazy.set(name, `(${name} ??= ${call}).`);
      return `var ${name};`;
    })
    .replaceAll(/\b(import_\w+)\./g, (all, name) => lazy.get(name) ?? all);
}

/**
 * Writes the `d-engine serve` scripts and their launchers to dist/serve
 * (src/cli/serving/prepared-script.ts).
 */
function prepareScripts(root, common, buildSync) {
  const directory = path.join(root, "dist/serve");
  mkdirSync(directory, { recursive: true });
  const { dependencies } = JSON.parse(readFileSync(path.join(root, "package.json"), "utf8"));
  const { outputFiles, metafile } = buildSync({
    ...common,
    entryPoints: scripts,
    outdir: "dist/serve",
    format: "cjs",
    // pino is needed on every start. The other packages stay external and are loaded on demand.
    external: [...Object.keys(dependencies).filter((name) => name !== "pino"), ...rareModules],
    define: { "import.meta.url": "moduleUrl" },
    metafile: true,
    write: false,
  });
  for (const { path: file, text } of outputFiles) {
    const name = path.basename(file, ".js");
    const lazy = withLazyImports(text);
    const code = (busyThreads.includes(name) ? tune(lazy, name, common, buildSync) : withConstants(lazy))
      .replaceAll(/\bimport\(/g, "importModule(")
      .replaceAll(/(?<=new URL\(")\.\/([\w-]+)\.mjs/g, (all, thread) => (thread in scripts ? `./serve/${thread}.cjs` : all));
    // Throws if a constant is reassigned.
    buildSync({
      ...common,
      bundle: false,
      stdin: { contents: code },
      logOverride: { "assign-to-constant": "error" },
      write: false,
    });
    const notices = licenses(root, metafile.outputs[`dist/serve/${name}.js`].inputs);
    const script = `(function (require, moduleUrl, importModule) {"use strict";${code}})\n${notices}`;
    // Non-ASCII characters would double the in-memory size of the source.
    const ascii = script.replaceAll(/[^\0-\x7F]/g, (each) => `\\u${each.charCodeAt(0).toString(16).padStart(4, "0")}`);
    writeFileSync(path.join(directory, `${name}.script`), ascii);
    const run = `require("./prepared-script.cjs").runPreparedScript(require("node:path").dirname(__dirname), "${name}");\n`;
    writeFileSync(path.join(directory, `${name}.cjs`), run);
  }
  const runner = buildSync({ ...common, entryPoints: ["dist/cli/serving/prepared-script.js"], format: "cjs", write: false });
  writeFileSync(path.join(directory, "prepared-script.cjs"), withLazyImports(runner.outputFiles[0].text));
  const start = 'import { createRequire } from "node:module";\ncreateRequire(import.meta.url)("./serve/program.cjs");\n';
  writeFileSync(path.join(root, "dist/serve.mjs"), start);
}

/**
 * Copies the declarations for CommonJS. The nearest package.json determines a declaration file's
 * module format, so the package needs two copies.
 */
function copyTypes(from, to) {
  rmSync(to, { recursive: true, force: true });
  const found = new Set(Object.values(entries).map((file) => path.posix.join(file.replace(/\.js$/, ".d.ts"))));
  for (const file of found) {
    const text = readFileSync(path.join(from, file), "utf8");
    for (const [, imported] of text.matchAll(/(?:from |import\()"(\.[^"]+)\.ts"/g))
      found.add(path.posix.join(path.posix.dirname(file), `${imported}.d.ts`));
    mkdirSync(path.join(to, path.dirname(file)), { recursive: true });
    writeFileSync(path.join(to, file), text);
  }
  writeFileSync(path.join(to, "package.json"), '{ "type": "commonjs" }\n');
}

/** Returns a comment with the licenses of the bundled packages, as those licenses require. */
function licenses(root, inputs) {
  const packages = new Set(Object.keys(inputs).flatMap((input) => /^node_modules\/(?:@[^/]+\/)?[^/]+/.exec(input) ?? []));
  return [...packages]
    .map((place) => {
      const file = readdirSync(path.join(root, place)).find((name) => /^licen[sc]e/i.test(name));
      const text = file === undefined ? "" : readFileSync(path.join(root, place, file), "utf8");
      return `\n/*\n${path.posix.relative("node_modules", place)}\n\n${text.replaceAll("*/", "* /").trim()}\n*/\n`;
    })
    .join("");
}
