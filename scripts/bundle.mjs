// Makes the bundles in the package.
//
// The bundles of the engine's threads need no other file. So a bundler can copy them to the place
// of an application's bundle (src/thread-files.ts). The bundles in dist/commonjs have the whole
// package again as CommonJS. They are for programs with a require() of their own, for example Jest.
// The require() of Node.js can load the ES modules.
//
// The compiler writes files with the same names as the threads' bundles. Each has one line that
// loads the module from dist/. These files are used after a bare `tsc -b`, so that nobody tests old
// code. The compiler writes them again each time, because the record of what it has written is
// removed here.
import { appendFileSync, mkdirSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import path from "node:path";

/** The module from which the file of each thread is made. */
const threads = {
  worker: "dist/node/threads/worker.js",
  "disk-worker": "dist/storage/thread/disk-worker.js",
  "front-worker": "dist/server/threads/front-worker.js",
  "lease-worker": "dist/remote/lease-worker.js",
  "password-worker": "dist/client/auth/password-worker.js",
};

/** The bundles of these threads are rewritten for speed. */
const busyThreads = ["worker", "disk-worker"];

/** The module from which each script of `d-engine serve` is made. */
const scripts = {
  program: "dist/cli/serving/serve-main.js",
  worker: threads.worker,
  "disk-worker": threads["disk-worker"],
  "front-worker": threads["front-worker"],
};

/**
 * These modules stay out of the scripts, with all that only they import. A server needs them rarely
 * or never. They are loaded from dist/ with a second copy of what they import.
 */
const rareModules = ["./dist/client/opening/recover.js", "./dist/node/threads/inline-port.js", "./dist/cli/certificates/x509.js"];
/** A script loads these at their first use. A server without TLS and without names needs none. */
const rareImports = /^(?:node:(?:child_process|dns|dns\/promises|fs\/promises|https|tls)|\.\.\/.*)$/;

/** The modules that programs can import. package.json names the same ones. */
const entries = {
  index: "./index.js",
  client: "./remote/index.js",
  raft: "./raft.js",
  server: "./server/index.js",
  storage: "./storage/index.js",
  testing: "./testing/index.js",
};

/** Bundles the compiled files. Returns a text with what is wrong, or undefined. */
export function bundle(root) {
  // esbuild is loaded only here, because this module is read before anything is installed.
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
      // ws is CommonJS, and loads Node's modules with require().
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
    // All entries share one bundle, because a program may open something with one entry and pass it
    // to another. Each entry runs when it is first used.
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
    // The process of esbuild has 160 MB, and would stay for as long as `npm start` runs.
    void stop();
  }
  rmSync(path.join(root, "dist/.workers.tsbuildinfo"), { force: true });
  return undefined;
}

/**
 * Rewrites the bundle of a busy thread so that V8 can inline its small functions.
 *
 * esbuild turns each constant of a module into a variable, which V8 must load at every use. They
 * become constants again. Each call of a private method checks the class of its object. No user gets
 * these objects, so the members become plain ones whose names begin with "$".
 */
function tune(code, name, common, buildSync) {
  // A class and its parent may have private members of one name, which would now be the same.
  if (/\bclass (\w+ )?extends (?!Error\b)/.test(code)) throw new Error(`${name} has a class with a parent: see tune()`);
  const contents = withConstants(code).replaceAll(/(?<=[\w)\]?]\.|^ {2}(?:static |async |get |set |\*)*)#(?=[a-zA-Z])/gm, "$");
  // This throws if a variable was no constant, or if a private member was missed.
  buildSync({ ...common, stdin: { contents }, format: "esm", write: false });
  return contents;
}

/** Makes a constant of each variable of a module whose name is assigned to nowhere else. */
function withConstants(code) {
  const changes = code.matchAll(/(?<!(?:var|let|const) |[.\w$])(\w+)(?: (?:[-+*/%&|^?]*|<<|>>>?)= |\+\+|--)|(?:\+\+|--)(\w+)/g);
  const changed = new Set([...changes].map(([, before, after]) => before ?? after));
  return code.replaceAll(/^var (?=(\w+) = )/gm, (all, name) => (changed.has(name) ? all : "const "));
}

/** Rewrites a script so that it loads each of `rareImports` when one of its names is first used. */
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
 * Writes the scripts of `d-engine serve` to dist/serve, and the small files that run them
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
    // Every start needs pino. The other packages are loaded from their own files, when they are needed.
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
    // This throws if a variable was no constant.
    buildSync({
      ...common,
      bundle: false,
      stdin: { contents: code },
      logOverride: { "assign-to-constant": "error" },
      write: false,
    });
    const notices = licenses(root, metafile.outputs[`dist/serve/${name}.js`].inputs);
    const script = `(function (require, moduleUrl, importModule) {"use strict";${code}})\n${notices}`;
    // Characters beyond ASCII would double the memory that the source takes.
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
 * Copies the declarations for CommonJS. Whether a declaration is CommonJS depends on the
 * package.json above it, so the package needs the same declarations twice.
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

/**
 * Returns the licenses of the packages that a bundle contains, as a comment. The licenses require
 * this.
 */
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
