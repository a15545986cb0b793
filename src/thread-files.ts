/**
 * Finds the files that the package's own threads run: the node, its disk, a server's front ends,
 * the renewals of a remote client, and the hashing of passwords. The build makes files that need no
 * others. So they can be copied to an application's bundle.
 *
 * Each file is named by a literal `new URL("./NAME", import.meta.url)`. By that, Webpack and
 * Next.js notice the file and copy it. `output: "standalone"` of Next.js does so too, but not if
 * the literal is inside an arrow function. Other bundlers do not change the names. Then the files
 * are expected beside the bundle.
 */
import { existsSync } from "node:fs";
import { fileURLToPath, pathToFileURL } from "node:url";
import { invalidArgument } from "./errors.ts";
import { VERSION } from "./version.ts";

export function nodeThreadFile(): URL {
  try {
    return absolute(new URL("./worker.mjs", import.meta.url));
  } catch {
    return besideBundle("worker.mjs");
  }
}

export function diskThreadFile(): URL {
  try {
    return absolute(new URL("./disk-worker.mjs", import.meta.url));
  } catch {
    return besideBundle("disk-worker.mjs");
  }
}

export function frontThreadFile(): URL {
  try {
    return absolute(new URL("./front-worker.mjs", import.meta.url));
  } catch {
    return besideBundle("front-worker.mjs");
  }
}

export function leaseThreadFile(): URL {
  try {
    return absolute(new URL("./lease-worker.mjs", import.meta.url));
  } catch {
    return besideBundle("lease-worker.mjs");
  }
}

export function passwordThreadFile(): URL {
  try {
    return absolute(new URL("./password-worker.mjs", import.meta.url));
  } catch {
    return besideBundle("password-worker.mjs");
  }
}

/**
 * Throws if a bundler has replaced the literal. For example, Next.js with webpack makes it a path
 * of the web site.
 */
function absolute(literal: URL): URL {
  return new URL(String(literal));
}

/** Is used in CommonJS bundles. There `import.meta` is empty, so the literal throws. */
function besideBundle(name: string): URL {
  return new URL(name, pathToFileURL(typeof __filename === "string" ? __filename : "./"));
}

/** Tells whether the file exists. For other URLs, that is only known when the thread starts. */
export function hasThreadFile(file: URL): boolean {
  return file.protocol !== "file:" || existsSync(file);
}

/** Throws INVALID_ARGUMENT if a thread's file is missing. The error says what to do. */
export function checkThreadFile(file: URL, option: "workerUrl" | "thread" | "password" = "workerUrl"): void {
  if (hasThreadFile(file)) return;
  throw invalidArgument(
    option,
    `${fileURLToPath(file)} is missing, the file that a thread of the engine runs. This looks like a bundle that has taken in d-engine without ` +
      `its threads. Either keep d-engine out of the bundle (Next.js: serverExternalPackages: ["d-engine"]; others: external: ["d-engine"]), or copy ` +
      `node_modules/d-engine/dist/*worker.mjs to where the bundle is. docs/production.md shows both for each bundler`,
  );
}

/**
 * Is called in a thread, with the version of the package that has started it. Throws
 * INVALID_ARGUMENT if the versions differ, because the two would misunderstand each other.
 */
export function checkThreadVersion(version: string): void {
  if (version === VERSION) return;
  throw invalidArgument(
    "workerUrl",
    `the file of the engine's thread is that of d-engine ${VERSION}, and the application has d-engine ${version}: copy ` +
      `node_modules/d-engine/dist/*worker.mjs anew with each build`,
  );
}
