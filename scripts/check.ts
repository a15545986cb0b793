// Runs the static checks sequentially, printing a check's output only if it fails. The last line is
// "N passed, N failed".
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import os from "node:os";
import path from "node:path";
import { spawnSync } from "cross-spawn";
import { checkApiReport } from "./api-report.ts";
import { root } from "./prepare.ts";

interface CheckResult {
  readonly passed: boolean;
  readonly output: string;
}

/** Returns the command line for a dev dependency's executable. */
const tool = (packagePath: string): string[] => [process.execPath, path.join(root, "node_modules", packagePath)];

function run([command, ...args]: readonly string[]): CheckResult {
  const { status, stdout, stderr, error } = spawnSync(command!, args, { cwd: root, encoding: "utf8", maxBuffer: 64 << 20 });
  return { passed: status === 0, output: `${stdout ?? ""}${stderr ?? ""}${error === undefined ? "" : String(error)}` };
}

function runAll(commands: readonly (readonly string[])[]): CheckResult {
  const results = commands.map(run);
  return { passed: results.every(({ passed }) => passed), output: results.map(({ output }) => output).join("") };
}

/**
 * Packs the package as for publishing, and checks that all entry points resolve, and that their types are correct.
 */
function checkPackage(): CheckResult {
  const directory = mkdtempSync(path.join(os.tmpdir(), "d-engine-package-"));
  try {
    const packed = run(["npm", "pack", "--json", "--ignore-scripts", "--pack-destination", directory]);
    const tarball = readdirSync(directory).find((name) => name.endsWith(".tgz"));
    if (!packed.passed || tarball === undefined) return packed;
    const file = path.join(directory, tarball);
    return runAll([
      [...tool("publint/src/cli.js"), "--strict", file],
      [...tool("@arethetypeswrong/cli/dist/index.js"), "--exclude-entrypoints", "worker", "disk-worker", "--", file],
    ]);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

const checks: Readonly<Record<string, () => CheckResult>> = {
  types: () => run([...tool("typescript/bin/tsc"), "--build"]),
  lint: () => run([...tool("oxlint/bin/oxlint"), "--type-aware", "--deny-warnings"]),
  layers: () => run([process.execPath, path.join(root, "scripts/check-layers.ts")]),
  mutants: () => run([process.execPath, path.join(root, "scripts/check-mutants.ts")]),
  format: () => run([...tool("oxfmt/bin/oxfmt"), "--check"]),
  width: () => run([process.execPath, path.join(root, "scripts/check-width.ts")]),
  // Git ignores the generated sources, which are the only users of some exports.
  "dead code": () => run([...tool("knip/bin/knip.js"), "--no-gitignore"]),
  api: () => checkApiReport(root),
  reference: () => run([process.execPath, path.join(root, "scripts/reference/main.ts"), "--check"]),
  package: checkPackage,
};

export function check(names: readonly string[]): number {
  for (const name of names) {
    if (!Object.keys(checks).some((each) => each.includes(name)))
      process.stdout.write(`unknown check ${name}; available: ${Object.keys(checks).join(", ")}\n`);
  }
  let passed = 0;
  let failed = 0;
  for (const [name, runCheck] of Object.entries(checks)) {
    if (names.length > 0 && !names.some((each) => name.includes(each))) continue;
    const started = performance.now();
    const result = runCheck();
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
