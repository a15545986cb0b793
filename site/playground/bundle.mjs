// Bundles the playground with the package in dist/, independently of the site's generator.
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { build } from "rolldown";
import { licenses } from "../../rolldown.config.ts";

const local = (file) => path.join(import.meta.dirname, file);
const BUILTINS = local("worker/node-builtins.ts");

const nodeBuiltins = {
  name: "node-builtins",
  resolveId: { filter: { id: /^node:/ }, handler: (id) => `\0${id}` },
  load: {
    filter: { id: /^\0node:/ },
    async handler(id) {
      const module = id.slice(1);
      const exports = Object.keys(await import(module)).map(
        (name) => `const _${name} = /* @__PURE__ */ builtin("${module}", "${name}"); export { _${name} as ${name} };`,
      );
      return [`import { builtin } from ${JSON.stringify(BUILTINS)};`, ...exports].join("\n");
    },
  },
};

/** Writes app.js, app.css and worker.js. */
export async function bundlePlayground(dir) {
  // An unresolved import is only a warning, but the worker then fails to load.
  const onLog = (level, log, report) => report(log.code === "UNRESOLVED_IMPORT" ? "error" : level, log);
  const common = { platform: "browser", tsconfig: false, onLog };
  const output = { dir, minify: true, comments: false, codeSplitting: false, postFooter: licenses };
  await build({ ...common, input: { app: local("ui/main.tsx") }, transform: { jsx: { importSource: "preact" } }, output });
  await build({
    ...common,
    input: { worker: local("worker/main.ts") },
    resolve: { alias: { "d-engine/testing": local("../../dist/testing.js") } },
    // A test cluster never loads these, or does without them.
    external: [/^@(?:aws-sdk|opentelemetry)\//, /join-key-certificate/, "jose", "pg", "postgres", "ws"],
    plugins: [nodeBuiltins],
    transform: {
      // There is one thread, and shared memory would require headers that a static host does not send.
      define: { SharedArrayBuffer: "ArrayBuffer", "import.meta": "{}" },
      inject: { Buffer: [BUILTINS, "Buffer"], process: [BUILTINS, "process"] },
    },
    output: { ...output, format: "iife", strict: true },
  });
  const styles = [new URL(import.meta.resolve("prism-code-editor/layout.css")), local("ui/app.css")];
  writeFileSync(path.join(dir, "app.css"), styles.map((file) => readFileSync(file, "utf8")).join("\n"));
}
