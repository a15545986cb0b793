/** Differences between Node.js and the runtimes that implement most of its API. */
import type { MessagePort } from "node:worker_threads";
import { EngineError } from "../errors.ts";

/** Bun and Deno report a Node.js version too. */
export const RUNTIME: "Node.js" | "Bun" | "Deno" =
  process.versions["bun"] !== undefined ? "Bun" : process.versions["deno"] !== undefined ? "Deno" : "Node.js";

/** Throws UNSUPPORTED on an older Node.js, which would otherwise fail later, at the first call of something that it lacks. */
export function checkNodeVersion(): void {
  const { node } = process.versions;
  if (RUNTIME !== "Node.js" || Number.parseInt(node, 10) >= 26) return;
  throw new EngineError("UNSUPPORTED", `d-engine requires Node.js 26 or later, but this is Node.js ${node}`, {
    feature: "runtime",
    server: RUNTIME,
  });
}

/** Lets a worker thread exit once its other work is done. In Deno, the parent port cannot be closed. */
export function closeParentPort(port: MessagePort): void {
  if (typeof port.close === "function") port.close();
  else port.unref();
}

interface DenoGlobal {
  readonly permissions: { querySync(descriptor: { name: string; path?: string }): { readonly state: string } };
}

/**
 * Throws UNSUPPORTED if Deno has not granted what a node needs. A worker thread would otherwise report
 * the denial as a disk failure. File access is checked only for `directory`.
 */
export function checkDenoPermissions(directory?: string): void {
  if (RUNTIME !== "Deno") return;
  const { permissions } = (globalThis as unknown as { readonly Deno: DenoGlobal }).Deno;
  const files = directory === undefined ? [] : ["read", "write"].map((name) => ({ name, path: directory }));
  const flags = [{ name: "env" }, { name: "net" }, { name: "sys" }, ...files]
    .filter((descriptor) => permissions.querySync(descriptor).state !== "granted")
    .map(({ name }) => `--allow-${name}`);
  if (flags.length > 0)
    throw new EngineError("UNSUPPORTED", `the engine lacks permissions: run Deno with ${flags.join(" ")}`, {
      feature: "permissions",
      server: RUNTIME,
    });
}
