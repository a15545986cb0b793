/**
 * Locates the entry files of the package's worker threads: the node, its disk, server threads, a
 * remote client's lease renewals, backups, and password hashing. The build makes each *worker.mjs
 * self-contained, so that it can be copied next to an application's bundle.
 *
 * Each of those is referenced by a literal `new URL("./NAME", import.meta.url)`, which lets Webpack and
 * Next.js detect and copy it. Next.js's `output: "standalone"` does so too, unless the literal is
 * inside an arrow function. Other bundlers leave the names unchanged, in which case the files are
 * expected next to the bundle.
 */
import { existsSync } from "node:fs";
import { fileURLToPath, pathToFileURL } from "node:url";
import { invalidArgument } from "./errors.ts";
import { VERSION } from "./version.ts";

export function nodeThreadFile(): URL {
  try {
    return toAbsoluteUrl(new URL("./worker.mjs", import.meta.url));
  } catch {
    return resolveNextToBundle("worker.mjs");
  }
}

export function diskThreadFile(): URL {
  try {
    return toAbsoluteUrl(new URL("./disk-worker.mjs", import.meta.url));
  } catch {
    return resolveNextToBundle("disk-worker.mjs");
  }
}

/**
 * This file imports the library's chunks, so it works only in the installed package. It is not
 * referenced by the literal, so that no bundler copies it.
 */
export function serverThreadFile(): URL {
  return new URL("./server-thread.js", nodeThreadFile());
}

/** Like serverThreadFile(). */
export function takeoverThreadFile(): URL {
  return new URL("./takeover-thread.js", nodeThreadFile());
}

export function leaseThreadFile(): URL {
  try {
    return toAbsoluteUrl(new URL("./lease-worker.mjs", import.meta.url));
  } catch {
    return resolveNextToBundle("lease-worker.mjs");
  }
}

export function backupThreadFile(): URL {
  try {
    return toAbsoluteUrl(new URL("./backup-worker.mjs", import.meta.url));
  } catch {
    return resolveNextToBundle("backup-worker.mjs");
  }
}

export function passwordThreadFile(): URL {
  try {
    return toAbsoluteUrl(new URL("./password-worker.mjs", import.meta.url));
  } catch {
    return resolveNextToBundle("password-worker.mjs");
  }
}

/**
 * Throws if a bundler has replaced the literal. For example, Next.js with webpack turns it into a
 * website path.
 */
function toAbsoluteUrl(literal: URL): URL {
  // A module that runs from its source, as in a unit test, starts the threads that ship.
  if (import.meta.url.endsWith("/src/thread-files.ts")) return new URL(`../dist/${literal.href.split("/").at(-1)}`, literal);
  return new URL(String(literal));
}

/** Fallback for CommonJS bundles, where `import.meta` is empty and the literal throws. */
function resolveNextToBundle(name: string): URL {
  const bundle = typeof __filename === "string" ? __filename : "./";
  // In a page of Next.js, Turbopack makes the literal a website path, and calls the project's directory /ROOT.
  return new URL(name, pathToFileURL(bundle.replace(/^\/ROOT(?=\/node_modules\/)/, ".")));
}

/** Returns whether the file exists. For non-file URLs, that is unknown until the thread starts. */
export function hasThreadFile(file: URL): boolean {
  return file.protocol !== "file:" || existsSync(file);
}

/** Throws INVALID_ARGUMENT, with instructions, if a thread's file is missing. */
export function checkThreadFile(file: URL, option: "workerUrl" | "thread" | "password" = "workerUrl"): void {
  if (hasThreadFile(file)) return;
  throw invalidArgument(
    option,
    `worker file ${fileURLToPath(file)} not found; d-engine appears to be bundled without its worker files. ` +
      'Either exclude d-engine from the bundle (Next.js: serverExternalPackages: ["d-engine"]; others: external: ' +
      '["d-engine"]), or copy node_modules/d-engine/dist/*worker.mjs next to the bundle. ' +
      "See docs/production.md for each bundler",
  );
}

/**
 * Called in a thread with the version of the package that started it. Throws INVALID_ARGUMENT if
 * the versions differ, because the two would be incompatible.
 */
export function checkThreadVersion(version: string): void {
  if (version === VERSION) return;
  throw invalidArgument(
    "workerUrl",
    `worker file is from d-engine ${VERSION}, but the application uses d-engine ${version}; ` +
      "copy node_modules/d-engine/dist/*worker.mjs again on every build",
  );
}
