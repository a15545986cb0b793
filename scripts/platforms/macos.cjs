// A preload that gives Node.js on Linux the traits of macOS that d-engine and its tests depend on.
// It passes itself on to every thread and child process. CONTRIBUTING.md lists what it cannot show.
const childProcess = require("node:child_process");
const fs = require("node:fs");
const { syncBuiltinESMExports } = require("node:module");
const net = require("node:net");
const { errno } = require("node:os").constants;
const workerThreads = require("node:worker_threads");

/** `sun_path` has 104 bytes, including the terminator. */
const SOCKET_PATH_BYTES_MAX = 103;
/** The default of kern.ipc.somaxconn. */
const BACKLOG_MAX = 128;
const O_EXLOCK = 0x20;
/** F_FULLFSYNC flushes the drive's cache. */
const SYNC_MS = { min: 5, max: 20 };
/** These select a native binary by platform, and only Linux binaries can run here. */
const BUILD_TOOLS = /node_modules\/(npm|typescript|rolldown|esbuild|ox[\w-]+)\//;

// The bindings are below the synchronous, callback and promise APIs, so one hook covers all three.
const files = process.binding("fs");
const { Pipe } = process.binding("pipe_wrap");
const { TCP } = process.binding("tcp_wrap");

/** Routes calls of a method through `hook`, which receives the original first. */
function intercept(object, method, hook) {
  object[method] = new Proxy(object[method], { apply: (target, self, args) => hook(target.bind(self), ...args) });
}

function reportDarwin() {
  Object.defineProperty(process, "platform", { get: () => (BUILD_TOOLS.test(new Error("caller").stack) ? "linux" : "darwin") });
}

const withoutProcfs = (path) => (typeof path === "string" ? path.replace(/^\/(proc|sys)(?=\/|$)/, "/no-$1") : path);

function hideProcfs() {
  const methods = "access existsSync lstat open openFileHandle readFileUtf8 readdir readlink realpath stat statfs";
  for (const method of methods.split(" ")) intercept(files, method, (next, path, ...args) => next(withoutProcfs(path), ...args));
}

function slowDownSyncs() {
  const { random } = Math;
  const { setTimeout } = globalThis;
  const neverNotified = new Int32Array(new SharedArrayBuffer(4));
  for (const method of ["fsync", "fdatasync"]) {
    intercept(files, method, (next, ...args) => {
      const delayMs = SYNC_MS.min + random() * (SYNC_MS.max - SYNC_MS.min);
      const isAsync = args[1] !== undefined;
      if (isAsync) return new Promise((resolve) => setTimeout(() => resolve(next(...args)), delayMs));
      Atomics.wait(neverNotified, 0, 0, delayMs);
      return next(...args);
    });
  }
}

/** Only for openSync(). The lock belongs to the open file description, so it outlives flock(1). */
function supportExclusiveOpen() {
  intercept(fs, "openSync", (next, path, flags, mode) => {
    // Linux ignores this bit.
    const fd = next(path, flags, mode);
    if (!(flags & O_EXLOCK)) return fd;
    const waiting = flags & fs.constants.O_NONBLOCK ? "--nonblock" : "--exclusive";
    const { status, error } = childProcess.spawnSync("/usr/bin/flock", [waiting, "3"], { stdio: [null, null, null, fd] });
    if (status === 0) return fd;
    fs.closeSync(fd);
    const message = `EAGAIN: resource temporarily unavailable, open '${path}'`;
    throw error ?? Object.assign(new Error(message), { code: "EAGAIN", syscall: "open", path });
  });
}

function limitUnixSockets() {
  // Abstract names exist only on Linux.
  const isValid = (path) => Buffer.byteLength(path) <= SOCKET_PATH_BYTES_MAX && !path.startsWith("\0");
  intercept(Pipe.prototype, "bind", (next, path) => (isValid(path) ? next(withoutProcfs(path)) : -errno.EINVAL));
  intercept(Pipe.prototype, "connect", (next, request, path) => {
    // A full backlog looks like a socket that nobody listens on.
    intercept(request, "oncomplete", (done, status, ...args) =>
      done(status === -errno.EAGAIN ? -errno.ECONNREFUSED : status, ...args),
    );
    return isValid(path) ? next(request, withoutProcfs(path)) : -errno.EINVAL;
  });
  // Linux queues one connection more than the backlog.
  intercept(Pipe.prototype, "listen", (next, backlog) => next(Math.min(backlog, BACKLOG_MAX) - 1));
}

function limitLoopback() {
  const isMissing = (address) => net.isIPv4(address) && address.startsWith("127.") && address !== "127.0.0.1";
  intercept(TCP.prototype, "bind", (next, address, ...args) =>
    isMissing(address) ? -errno.EADDRNOTAVAIL : next(address, ...args),
  );
  intercept(TCP.prototype, "connect", (next, request, address, port) =>
    isMissing(address) ? -errno.ETIMEDOUT : next(request, address, port),
  );
}

/** Also reaches threads and processes that are started with their own environment. */
function propagate() {
  const option = `--require=${JSON.stringify(__filename)}`;
  const withPreload = (options = "") => (options.includes(option) ? options : `${option} ${options}`.trim());
  const spawnWithPreload = (next, options) => {
    const own = options.envPairs.find((pair) => pair.startsWith("NODE_OPTIONS="));
    const others = options.envPairs.filter((pair) => pair !== own);
    return next({ ...options, envPairs: [...others, `NODE_OPTIONS=${withPreload(own?.slice("NODE_OPTIONS=".length))}`] });
  };
  intercept(childProcess.ChildProcess.prototype, "spawn", spawnWithPreload);
  intercept(process.binding("spawn_sync"), "spawn", spawnWithPreload);
  workerThreads.Worker = new Proxy(workerThreads.Worker, {
    construct(target, [file, options], subclass) {
      const execArgv = [`--require=${__filename}`, ...(options?.execArgv ?? [])];
      return Reflect.construct(target, [file, { ...options, execArgv }], subclass);
    },
  });
}

reportDarwin();
hideProcfs();
slowDownSyncs();
supportExclusiveOpen();
limitUnixSockets();
limitLoopback();
propagate();
syncBuiltinESMExports();
