/** Runs the compiled examples. */
import { spawn } from "node:child_process";
import { repoPath } from "../support/paths.ts";

export const examples: string = repoPath("examples");

interface ExitResult {
  readonly code: number | null;
  readonly output: string;
  readonly ms: number;
}

/**
 * Runs a program in its own directory. Its standard input is empty, an open but silent pipe, or the
 * given lines.
 */
export function run(
  file: string,
  args: readonly string[],
  input: { readonly kind: "none" } | { readonly kind: "silent" } | { readonly kind: "lines"; readonly text: string },
  cwd: string,
): Promise<ExitResult> {
  const started = performance.now();
  const child = spawn(process.execPath, [file, ...args], {
    cwd,
    stdio: [input.kind === "none" ? "ignore" : "pipe", "pipe", "pipe"],
  });
  let output = "";
  child.stdout?.on("data", (bytes: Buffer) => (output += String(bytes)));
  child.stderr?.on("data", (bytes: Buffer) => (output += String(bytes)));
  if (input.kind === "lines") child.stdin?.end(input.text);
  return new Promise((resolve) => {
    child.on("close", (code) => {
      child.stdin?.destroy();
      resolve({ code, output, ms: performance.now() - started });
    });
  });
}
