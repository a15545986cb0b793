// Runs tests on emulated platforms. Debian's /usr replaces the host's in a private mount namespace. Unlike a chroot or a
// container, that keeps every path valid, and needs no daemon. Windows gets CRLF line endings, because editors and archives can
// convert files despite .gitattributes.
import { isUtf8 } from "node:buffer";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import path from "node:path";
import { createInterface } from "node:readline";
import { filesUnder, onNpmExit, root } from "./prepare.ts";

const PLATFORMS = ["macos", "windows", "musl", "arm64"];

const USAGE = `usage: npm test -- --platforms [PLATFORM...] [--quick] [WORD...] [OPTIONS]

  PLATFORM   ${PLATFORMS.join(", ")}: all by default. They need Debian 12 or later on x86-64, and are installed into .platforms/.
             "host" runs the same tests on this machine, without emulation.
  --quick    Runs the whole quick tier, instead of the tests that depend on the platform.
  WORD       Runs the quick and integration files whose path contains one of the words.
  OPTIONS    As for npm test.
`;

/** Selects the README's example, a failover, sharing, the CLI, and the layer that calls the operating system. */
export const CORE_TESTS: readonly string[] = [
  "test/docs/walkthrough",
  "test/integration/smoke",
  "test/integration/sharing-smoke",
  "src/host/",
  "src/backup/buckets/file-bucket",
  "src/storage/member-replacement",
];

/** These also depend on the operating system, but start too many processes and threads for QEMU, which is 15 times slower. */
export const PROCESS_TESTS: readonly string[] = [
  "test/integration/shar",
  "src/cli/child-command",
  "src/cli/commands/snapshot-save.integration",
  "test/cli/program.commands",
  "src/cli/serve/server-log",
  "src/cli/start-error",
  "src/client/auth/passwords.test",
  "src/options/bootstrap.test",
  "src/storage/data-directory-lock",
  "src/storage/thread/disk-thread",
];

/** Mirrors the working tree with CRLF line endings. Unchanged files are left alone, which saves a build. */
function checkOutWithCrlf(): string {
  const checkout = path.join(root, ".platforms/crlf checkout");
  const listed = execFileSync("git", ["ls-files", "-z", "--cached", "--others", "--exclude-standard"], { cwd: root });
  for (const file of String(listed).split("\0")) {
    const [source, target] = [path.join(root, file), path.join(checkout, file)];
    if (file === "" || !existsSync(source)) continue;
    const original = readFileSync(source);
    const bytes = isUtf8(original) ? Buffer.from(String(original).replaceAll(/\r?\n/g, "\r\n")) : original;
    if (existsSync(target) && bytes.equals(readFileSync(target))) continue;
    mkdirSync(path.dirname(target), { recursive: true });
    writeFileSync(target, bytes);
  }
  for (const directory of ["src", "test", "bench", "examples", "scripts", "docs"]) {
    for (const file of filesUnder(path.join(checkout, directory)))
      if (!existsSync(path.join(root, path.relative(checkout, file)))) rmSync(file);
  }
  return checkout;
}

interface Outcome {
  readonly status: number | null;
  readonly result: RegExpExecArray | undefined;
}

/**
 * Prints a command's output with the platform as a prefix. Resolves to its exit status, and the match of its last
 * "N passed, N failed". That need not be the last line, because Wine's server can report leaked objects as it exits.
 */
export async function run(platform: string, [command, ...args]: readonly string[], cwd: string = root): Promise<Outcome> {
  const child = spawn(command!, args, { cwd, stdio: ["ignore", "pipe", "inherit"] });
  // unshare(1) ignores SIGTERM.
  const stop = () => child.kill(platform === "host" ? "SIGTERM" : "SIGHUP");
  process.on("exit", stop);
  let result: RegExpExecArray | undefined;
  createInterface({ input: child.stdout }).on("line", (line) => {
    result = /^(\d+) passed, (\d+) failed$/.exec(line) ?? result;
    process.stdout.write(`[${platform}] ${line}\n`);
  });
  const [status] = (await once(child, "close")) as [number | null];
  process.off("exit", stop);
  return { status, result };
}

async function runTests(platform: string, args: readonly string[]): Promise<Outcome> {
  const script = ["scripts/run.mjs", "test", "--tier", ...args];
  if (platform === "host") return run(platform, [process.execPath, ...script]);
  const installed = await run(platform, [path.join(root, "scripts/platforms/install.sh"), platform]);
  if (installed.status !== 0) return installed;
  // Under QEMU, concurrent files would time out.
  if (platform === "arm64") script.push("--serial");
  // Windows installs its own dependencies and builds for itself. The others use this checkout's build.
  const cwd = platform === "windows" ? checkOutWithCrlf() : root;
  return run(platform, [path.join(root, "scripts/platforms/node.sh"), platform, ...script], cwd);
}

/** Resolves to the exit status. The last line on standard output is "N passed, N failed". */
export async function testOnPlatforms(args: readonly string[]): Promise<number> {
  const named = args.filter((arg) => [...PLATFORMS, "host"].includes(arg));
  const platforms = named.length > 0 ? named : PLATFORMS;
  const canEmulate = process.platform === "linux" && process.arch === "x64";
  if (args.includes("--help") || (!canEmulate && platforms.some((platform) => platform !== "host"))) {
    process.stdout.write(USAGE);
    return args.includes("--help") ? 0 : 2;
  }
  for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(130));
  onNpmExit(() => process.exit(130));
  const rest = args.filter((arg) => !named.includes(arg) && arg !== "--quick");
  const hasWords = rest.length > 0 && !rest[0]!.startsWith("-");
  const total = { passed: 0, failed: 0 };
  let summary = "";
  for (const platform of platforms) {
    const defaults = platform === "arm64" ? CORE_TESTS : [...CORE_TESTS, ...PROCESS_TESTS];
    const selection = args.includes("--quick") ? ["quick"] : ["quick,integration", ...(hasWords ? [] : defaults)];
    const { status, result } = await runTests(platform, [...selection, ...rest]);
    const [counts = "did not finish", passed = 0, failed = 1] = result ?? [];
    total.passed += Number(passed);
    total.failed += Math.max(Number(failed), status === 0 ? 0 : 1);
    summary += `${platform}: ${counts}${status === 0 ? "" : `. To rerun a file: npm test -- --platforms ${platform} FILE`}\n`;
  }
  process.stdout.write(`\n${summary}${total.passed} passed, ${total.failed} failed\n`);
  return total.failed === 0 ? 0 : 1;
}
