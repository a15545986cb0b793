/**
 * Functions of Node's built-in modules that load their module on the first call. Each thread loads
 * its own copy of a module, at a cost of several milliseconds, and an `import` also evaluates all
 * of the module's lazy exports. Most threads never call these functions.
 */
import type * as crypto from "node:crypto";
import type * as dns from "node:dns";
import type * as http from "node:http";
import type * as https from "node:https";
import type * as net from "node:net";
import type * as perfHooks from "node:perf_hooks";
import type * as tls from "node:tls";
import type * as zlib from "node:zlib";

function lazy<F extends (...args: never[]) => unknown>(load: () => F): F {
  let loaded: F | undefined;
  return ((...args) => (loaded ??= load())(...args)) as F;
}

export const loadCrypto = (): typeof crypto => process.getBuiltinModule("node:crypto");
export const loadDns = (): typeof dns => process.getBuiltinModule("node:dns");
const loadNet = (): typeof net => process.getBuiltinModule("node:net");
const loadTls = (): typeof tls => process.getBuiltinModule("node:tls");

/** For a thread that is about to need these, and has to wait for something else first. */
export function preloadBuiltins(usesTls: boolean): void {
  for (const name of ["node:crypto", "node:net", "node:perf_hooks"]) process.getBuiltinModule(name);
  if (usesTls) loadTls();
}

export const createHash: typeof crypto.createHash = lazy(() => loadCrypto().createHash);
export const createHmac: typeof crypto.createHmac = lazy(() => loadCrypto().createHmac);
export const createPrivateKey: typeof crypto.createPrivateKey = lazy(() => loadCrypto().createPrivateKey);
export const randomFillSync: typeof crypto.randomFillSync = lazy(() => loadCrypto().randomFillSync);
/** For an ID in a real database, which the seeded Random of a test cluster would repeat in every test. */
export const randomUuid = (): string => loadCrypto().randomUUID();
export const parseX509 = (certificate: string | Uint8Array): crypto.X509Certificate =>
  new (loadCrypto().X509Certificate)(certificate);

export const lookup: typeof dns.promises.lookup = lazy(() => loadDns().promises.lookup);
export const createDnsResolver = (options: dns.ResolverOptions): dns.Resolver => new (loadDns().Resolver)(options);

export const connectTcp: typeof net.connect = lazy(() => loadNet().connect);
export const createTcpServer: typeof net.createServer = lazy(() => loadNet().createServer);
export const createBlockList = (): net.BlockList => new (loadNet().BlockList)();
export const isIP: typeof net.isIP = lazy(() => loadNet().isIP);
export const isIPv4: typeof net.isIPv4 = lazy(() => loadNet().isIPv4);
export const isIPv6: typeof net.isIPv6 = lazy(() => loadNet().isIPv6);

export const checkServerIdentity: typeof tls.checkServerIdentity = lazy(() => loadTls().checkServerIdentity);
export const connectTls: typeof tls.connect = lazy(() => loadTls().connect);
export const createSecureContext: typeof tls.createSecureContext = lazy(() => loadTls().createSecureContext);
export const getCiphers: typeof tls.getCiphers = lazy(() => loadTls().getCiphers);
export const isTlsSocket = (socket: unknown): socket is tls.TLSSocket => socket instanceof loadTls().TLSSocket;
export const createTlsServer: typeof tls.createServer = lazy(() => loadTls().createServer);

export const createHttpAgent = (options: http.AgentOptions): http.Agent =>
  new (process.getBuiltinModule("node:http").Agent)(options);
export const createHttpsAgent = (options: https.AgentOptions): https.Agent =>
  new (process.getBuiltinModule("node:https").Agent)(options);

export const eventLoopUtilization: () => perfHooks.EventLoopUtilization = lazy(
  () => process.getBuiltinModule("node:perf_hooks").performance.eventLoopUtilization,
);

const loadZlib = (): typeof zlib => process.getBuiltinModule("node:zlib");
export const deflateRawSync: typeof zlib.deflateRawSync = lazy(() => loadZlib().deflateRawSync);
export const gunzipSync: typeof zlib.gunzipSync = lazy(() => loadZlib().gunzipSync);
export const inflateRawSync: typeof zlib.inflateRawSync = lazy(() => loadZlib().inflateRawSync);
export const zlibCrc32: (bytes: Uint8Array, crc?: number) => number = lazy(() => loadZlib().crc32);
