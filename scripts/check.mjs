// Runs the static checks sequentially, printing a check's output only if it fails. The last line is
// "N passed, N failed".
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { spawnSync } from "cross-spawn";
import { build, root } from "./prepare.mjs";

/** Returns the command line for a dev dependency's executable. */
const tool = (packagePath) => [process.execPath, path.join(root, "node_modules", packagePath)];

function run([command, ...args], options = {}) {
  const { status, stdout, stderr, error } = spawnSync(command, args, {
    cwd: root,
    encoding: "utf8",
    maxBuffer: 64 << 20,
    ...options,
  });
  return { passed: status === 0, stdout, output: `${stdout ?? ""}${stderr ?? ""}${error === undefined ? "" : String(error)}` };
}

/**
 * Packs the package as for publishing, and checks that all entry points resolve, and that their types are correct.
 */
function checkPackage() {
  const directory = mkdtempSync(path.join(os.tmpdir(), "d-engine-package-"));
  try {
    const packed = run(["npm", "pack", "--json", "--ignore-scripts", "--pack-destination", directory]);
    const tarball = readdirSync(directory).find((name) => name.endsWith(".tgz"));
    if (!packed.passed || tarball === undefined) return packed;
    const file = path.join(directory, tarball);
    const results = [
      run([...tool("publint/src/cli.js"), "--strict", file]),
      run([...tool("@arethetypeswrong/cli/dist/index.js"), "--exclude-entrypoints", "worker", "disk-worker", "--", file]),
    ];
    return { passed: results.every(({ passed }) => passed), output: results.map(({ output }) => output).join("\n") };
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

const checks = {
  types: async () => ({ passed: await build(), output: "" }),
  lint: () => run([...tool("oxlint/bin/oxlint"), "--type-aware", "--deny-warnings"]),
  layers: () => run([process.execPath, path.join(root, "scripts/check-layers.mjs")]),
  mutants: () => run([process.execPath, path.join(root, "scripts/check-mutants.mjs")]),
  format: () => run([...tool("oxfmt/bin/oxfmt"), "--check"]),
  width: () => run([process.execPath, path.join(root, "scripts/check-width.mjs")]),
  // Git ignores the generated sources, which are the only users of some exports.
  "dead code": () => run([...tool("knip/bin/knip.js"), "--no-gitignore"]),
  api: async () =>
    (await build()) ? (await import("./api-report.mjs")).checkApiReport(root) : { passed: false, output: "The build failed." },
  package: checkPackage,
};

export async function check(names) {
  for (const name of names) {
    if (!Object.keys(checks).some((each) => each.includes(name)))
      process.stdout.write(`unknown check ${name}; available: ${Object.keys(checks).join(", ")}\n`);
  }
  let passed = 0;
  let failed = 0;
  for (const [name, runCheck] of Object.entries(checks)) {
    if (names.length > 0 && !names.some((each) => name.includes(each))) continue;
    const started = performance.now();
    const result = await runCheck();
    const took = `(${((performance.now() - started) / 1000).toFixed(1)} s)`;
    if (result.passed) {
      passed += 1;
      process.stdout.write(`ok   ${name} ${took}\n`);
    } else {
      failed += 1;
      process.stdout.write(`${result.output.trimEnd()}\nFAIL ${name} ${took}\n`);
    }
  }
  if (passed + failed === 0) failed += 1;
  process.stdout.write(`${passed} passed, ${failed} failed\n`);
  return failed === 0 ? 0 : 1;
}
