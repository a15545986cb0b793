/** The parts of Node.js that a test cluster uses. The bundler routes every `node:` import here. */
import { sha256 } from "@noble/hashes/sha2.js";
import { Buffer } from "buffer/index.js";
import { dequal } from "dequal";
import { format, inspect } from "node-inspect-extracted";
import { IPV4_REGEX, IPV6_REGEX } from "valibot";
import { crc32 } from "../../../src/core/checksum.ts";
import { toBase64Url } from "../base64url.ts";
import { MEMORY_BYTES } from "../limits.ts";

export { Buffer };

for (const name of ["dispose", "asyncDispose"]) if (!(name in Symbol)) Reflect.set(Symbol, name, Symbol(name));
Error.captureStackTrace ??= () => {};

// The scheduler needs a task per callback, so that microtasks drain in between. Nested timers would be clamped to 4 ms.
const immediates: (() => void)[] = [];
const { port1, port2 } = new MessageChannel();
port1.addEventListener("message", () => immediates.shift()!());
port1.start();

function setImmediate(callback: () => void): void {
  immediates.push(callback);
  port2.postMessage(undefined);
}

/** The engine uses only SHA-256. */
function createHash() {
  const state = sha256.create();
  return {
    update(data: string | Uint8Array, encoding?: string) {
      state.update(typeof data === "string" ? Buffer.from(data, encoding) : data);
      return this;
    },
    digest(encoding?: string) {
      const bytes = Buffer.from(state.digest());
      if (encoding === "base64url") return toBase64Url(bytes);
      return encoding === undefined ? bytes : bytes.toString(encoding);
    },
  };
}

const isIPv4 = (host: string): boolean => IPV4_REGEX.test(host);
const isIPv6 = (host: string): boolean => IPV6_REGEX.test(host);

const MODULES: Record<string, Record<string, unknown>> = {
  "node:async_hooks": {
    AsyncResource: class {
      runInAsyncScope(callback: (...values: unknown[]) => unknown, self: unknown, ...values: unknown[]): unknown {
        return callback.apply(self, values);
      }
    },
  },
  "node:buffer": { isUtf8: (bytes: Uint8Array) => Buffer.from(Buffer.from(bytes).toString()).equals(Buffer.from(bytes)) },
  "node:crypto": { createHash },
  "node:net": { isIPv4, isIPv6, isIP: (host: string) => (isIPv4(host) ? 4 : isIPv6(host) ? 6 : 0) },
  "node:os": { hostname: () => "playground", availableParallelism: () => 1, totalmem: () => MEMORY_BYTES },
  // Simulated data directories are already absolute.
  "node:path": { resolve: String },
  "node:perf_hooks": { performance },
  "node:timers": { setImmediate },
  "node:util": {
    format,
    inspect,
    isDeepStrictEqual: dequal,
    types: {
      isArrayBuffer: (value: unknown) => value instanceof ArrayBuffer,
      isDate: (value: unknown) => value instanceof Date,
      isProxy: () => false,
      isUint8Array: (value: unknown) => value instanceof Uint8Array,
    },
  },
  "node:v8": { getHeapStatistics: () => ({ heap_size_limit: MEMORY_BYTES }) },
  "node:vm": {
    runInThisContext: () =>
      Object.assign(Object.create(null) as object, { setTimeout, clearTimeout, setImmediate, queueMicrotask }),
  },
  "node:zlib": { crc32 },
};

/** The package also imports files, sockets and threads, which a simulated node never uses. They throw when called. */
export function builtin(module: string, name: string): unknown {
  function unavailable(): never {
    throw new Error(`${name} of ${module} is not available in the playground`);
  }
  return MODULES[module]?.[name] ?? unavailable;
}

export const process = {
  env: {},
  execArgv: [],
  constrainedMemory: () => 0,
  versions: {},
  platform: "browser",
  pid: 1,
  emitWarning: reportError,
  getBuiltinModule: (module: string) => new Proxy({}, { get: (_, name: string) => builtin(module, name) }),
};
