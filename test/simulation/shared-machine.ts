/**
 * Simulated processes that share one data directory. They run the shipped ports, listener, member, stop and exit handlers, and
 * with a bucket also discovery and the backup. Each thread can be blocked by itself. The election, the sockets and the start of
 * threads are simulated. The files by which processes recognize their directory are real.
 */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { MessageChannel } from "node:worker_threads";
import { ObjectCodec } from "../../src/backup/object-codec.ts";
import type { ExitWorker } from "../../src/backup/upload/start-backup.ts";
import { Uploader } from "../../src/backup/upload/uploader.ts";
import { Ledger } from "../../src/discovery/ledger/ledger.ts";
import { departAtExit, type DeparturePlan } from "../../src/discovery/running/exit-departure.ts";
import { LedgerAgent } from "../../src/discovery/running/ledger-agent.ts";
import { discoverCluster } from "../../src/discovery/startup/cluster-discovery.ts";
// Discovery imports these lazily, which must not take real time.
import "../../src/discovery/startup/predecessor-reader.ts";
import "../../src/discovery/startup/surviving-copy.ts";
import "../../src/node/membership/identity/member-recovery.ts";
import "../../src/node/membership/identity/restored-member.ts";
import { openEmbeddedEngine, type EmbeddedEngine } from "../../src/engine/embedded-engine.ts";
import { internalsOf } from "../../src/engine/engine-internals.ts";
import { resolveOptions, type ResolvedOptions } from "../../src/options/resolve-options.ts";
import { EXIT_POLL_MS } from "../../src/host/limits.ts";
import { Exit, type addExitHandler, type ExitHandler, type ExitSteps } from "../../src/host/process/node-exit.ts";
import { randomId } from "../../src/host/random.ts";
import type { StandbyThread } from "../../src/host/threads/node-standby-thread.ts";
import { LocalMember } from "../../src/member/member.ts";
import { openRunningNode, type RunningNode } from "../../src/member/running-node.ts";
import type { NodeOptions } from "../../src/node/context/node-options.ts";
import { Node } from "../../src/node/node.ts";
import { Attachments } from "../../src/node/threads/attachments.ts";
import { ProcessListener } from "../../src/node/threads/process-listener.ts";
import type { FromNode, NodePort, ToNode } from "../../src/protocol/messages.ts";
import { NODE_SOCKET, PROCESSES_DIRECTORY } from "../../src/protocol/processes/process-messages.ts";
import { Succession } from "../../src/protocol/succession.ts";
import { attachToHost } from "../../src/sharing/attach.ts";
import { HOST_POLL_MS } from "../../src/sharing/limits.ts";
import { IDENTITY_FILE } from "../../src/storage/identity-file.ts";
import { openStorage } from "../../src/storage/thread/disk-client.ts";
import { DISK_DIRECTORY } from "../../src/testing/simulated/sim-disk.ts";
import { SimRandom } from "../../src/testing/simulated/sim-random.ts";
import { SimScheduler } from "../../src/testing/simulated/sim-scheduler.ts";
import { FaultyDisk } from "../../src/testing/test/faulty-disk.ts";
import { FaultyNetwork } from "../../src/testing/test/faulty-network.ts";
import { FaultyMachine, FaultyProcess } from "../../src/testing/test/faulty-process.ts";
import { VERSION } from "../../src/version.ts";
import { SimBucket } from "./sim-bucket.ts";
import { SimSockets } from "./sim-socket.ts";

export interface SimApplication {
  readonly name: string;
  readonly main: FaultyProcess;
  readonly threads: FaultyProcess[];
  readonly exitHandlers: Set<ExitHandler>;
  readonly addExitHandler: typeof addExitHandler;
  readonly options: ResolvedOptions;
  /** What close() has thrown, and what an exit has printed. */
  readonly complaints: string[];
  /** Undefined until it is open. */
  engine: EmbeddedEngine | undefined;
  isStopping: boolean;
}

const ADDRESS = "machine:7000";
const THREAD_DELAY_MS = 0.05;
const RETENTION_MS = 60_000;

const sleep = ({ clock }: FaultyProcess, ms: number): Promise<void> => new Promise((resolve) => clock.setTimer(ms, resolve));

export class SharedMachine implements Disposable {
  readonly scheduler: SimScheduler = new SimScheduler();
  readonly random: SimRandom;
  readonly bucket: SimBucket | undefined;
  readonly disk: FaultyDisk;
  readonly applications: SimApplication[] = [];
  /** The winner of the election. */
  owner: SimApplication | undefined;
  /** The thread of the latest node. */
  nodeThread: FaultyProcess | undefined;
  /** How long a node takes to load its data. */
  loadMs = 0;
  readonly #machine: FaultyMachine;
  readonly #network: FaultyNetwork;
  readonly #sockets = new SimSockets();
  readonly #dataDir = mkdtempSync(join(tmpdir(), "d-engine-"));
  readonly #directory = join(this.#dataDir, PROCESSES_DIRECTORY);
  readonly #logs: string[] = [];

  constructor(seed: number, { hasBucket }: { readonly hasBucket: boolean }) {
    const { scheduler } = this;
    this.random = new SimRandom(seed);
    this.bucket = hasBucket ? new SimBucket(this.random.split("bucket")) : undefined;
    this.disk = new FaultyDisk({ scheduler, random: this.random.split("disk"), segmentBytes: 64 << 10 });
    this.#machine = new FaultyMachine({ name: "machine", scheduler });
    this.#network = new FaultyNetwork({ scheduler, random: this.random.split("network") });
    mkdirSync(this.#directory);
    writeFileSync(join(this.#dataDir, IDENTITY_FILE.name), "");
  }

  [Symbol.dispose](): void {
    // An attached engine holds a descriptor of the directory.
    for (const { engine } of this.applications) if (engine !== undefined) void internalsOf(engine)!.port.terminate();
    rmSync(this.#dataDir, { recursive: true });
  }

  get running(): readonly SimApplication[] {
    return this.applications.filter(({ main }) => main.alive);
  }

  /** Starts a process, and waits until its engine is ready. */
  async start(): Promise<SimApplication> {
    const name = `p${this.applications.length + 1}`;
    const main = new FaultyProcess(this.#machine);
    const exitHandlers = new Set<ExitHandler>();
    const replica = {
      discovery: "s3://simulated",
      backup: { url: "s3://simulated" },
      peer: { listen: ADDRESS, insecure: true as const },
    };
    const application: SimApplication = {
      name,
      main,
      threads: [main],
      exitHandlers,
      addExitHandler: (stage, run) => {
        const handler = { stage, run };
        exitHandlers.add(handler);
        return () => void exitHandlers.delete(handler);
      },
      options: resolveOptions({
        dataDir: "/simulated",
        ...(this.bucket && replica),
        log: ({ message, fields }) => void this.#logs.push(`${name}: ${message} ${Object.values(fields).join(" ")}`),
      }),
      complaints: [],
      engine: undefined,
      isStopping: false,
    };
    this.applications.push(application);
    application.engine = await this.call(application, () => this.#open(application));
    await this.until(`${name} is ready`, () => application.engine!.state.kind === "ready");
    return application;
  }

  /** Closes the engine, as a signal does, and then ends the process. */
  close(application: SimApplication): void {
    const close = async (): Promise<void> => {
      await application.engine!.close().catch((error: unknown) => application.complaints.push(String(error)));
      this.kill(application);
    };
    application.isStopping = true;
    application.main.deliverAfter(0, () => void close());
  }

  /** Blocks the main thread in the exit listener, and then ends the process. */
  exit(application: SimApplication): void {
    const exit = new Exit(application.main.clock);
    exit.warn = (message) => void (message !== undefined && application.complaints.push(message));
    const steps = exit.run(application.exitHandlers);
    const poll = (): void =>
      void (steps.next().done === true ? this.kill(application) : this.scheduler.after(EXIT_POLL_MS, poll));
    application.isStopping = true;
    application.main.pause();
    this.scheduler.after(0, poll);
  }

  kill(application: SimApplication): void {
    application.isStopping = true;
    for (const thread of application.threads) thread.kill();
    this.#releaseLocks(application);
  }

  async call<T>({ main }: SimApplication, request: () => Promise<T>): Promise<T> {
    let result: Promise<T> | undefined;
    main.deliverAfter(0, () => {
      const pending = request();
      void Promise.allSettled([pending]).then(() => (result = pending));
    });
    await this.until("the call returns", () => result !== undefined);
    return await result!;
  }

  async until(what: string, condition: () => boolean): Promise<void> {
    for (const deadline = this.scheduler.now + 30_000; !condition() && this.scheduler.now < deadline;)
      await this.scheduler.advance(2);
    assert.ok(condition(), `no progress: timed out waiting until ${what}\n${this.#logs.slice(-12).join("\n")}`);
  }

  #releaseLocks(application: SimApplication): void {
    if (this.owner !== application) return;
    this.owner = undefined;
    this.disk.endProcess();
  }

  #spawn({ threads }: SimApplication): FaultyProcess {
    threads.push(new FaultyProcess(this.#machine));
    return threads.at(-1)!;
  }

  /** As in open-shared-engine.ts. */
  async #open(application: SimApplication): Promise<EmbeddedEngine> {
    const { name, main, options } = application;
    const { clock } = main;
    const random = this.random.split(name);
    for (; ; await sleep(main, HOST_POLL_MS)) {
      const attached = await attachToHost({
        directory: this.#directory,
        settings: options.settings,
        timeoutMs: 60_000,
        environment: {
          clock,
          random,
          processKey: name,
          hasLeaseThread: false,
          addExitHandler: application.addExitHandler,
          connect: (file, onConnected) => this.#sockets.connect(main, file, onConnected),
        },
        successor: {
          name: undefined,
          options: {},
          followsRecovery: this.bucket !== undefined,
          seals: this.bucket !== undefined,
          hasDefaultTimeout: true,
          findShortage: () => undefined,
          preload: () => ({ close: () => {} }) as StandbyThread,
          takeOver: (signal) => this.#tryHost(application, main, { signal }),
          closeAtExit: this.bucket && ((exit) => this.#takeOverAtExit(application, exit)),
        },
      });
      if (attached !== undefined) return attached;
      const member = await this.#tryHost(application, main, {});
      if (member !== undefined) return await openEmbeddedEngine(member, clock, options.settings, random);
    }
  }

  /** As in exit-takeover.ts and takeover-thread.ts. */
  *#takeOverAtExit(application: SimApplication, exit: Exit): ExitSteps {
    for (const thread of application.threads.slice(1)) thread.kill();
    this.#releaseLocks(application);
    const thread = this.#spawn(application);
    let isDone = false;
    const run = async (): Promise<void> => {
      for (; !this.#sockets.isListening(`${this.#directory}/${NODE_SOCKET}`); await sleep(thread, HOST_POLL_MS)) {
        const member = await this.#tryHost(application, thread, { onlyResumes: true });
        if (member !== undefined) return await member.stop({});
      }
    };
    // Discovery aborts if the member has already sealed.
    void Promise.allSettled([run()]).then(() => (isDone = true));
    yield* exit.waitUntil(() => isDone);
  }

  /** As in hosting.ts and open-engine.ts. Resolves with undefined if another process has won the election. */
  async #tryHost(
    application: SimApplication,
    thread: FaultyProcess,
    start: { readonly signal?: AbortSignal; readonly onlyResumes?: true },
  ): Promise<LocalMember | undefined> {
    if (this.owner !== undefined) return undefined;
    this.owner = application;
    const { node, discovery, settings } = application.options;
    const onEnded = (): void => this.#releaseLocks(application);
    const discover = async (more: Partial<typeof discovery>): Promise<RunningNode> => {
      const bucket = this.bucket!.open(thread);
      const replica = await discoverCluster({
        discovery: { ...discovery!, ...more },
        node,
        clock: thread.clock,
        random: this.random.split(`discovery ${this.scheduler.now}`),
        log: (record) => settings.log!(record),
        sendRequest: () => Promise.reject(new Error("connection refused")),
        ledger: new Ledger(bucket),
        backup: { bucket, encryptionKey: undefined, retentionMs: RETENTION_MS, synchronousForMs: 0 },
        disk: {
          path: DISK_DIRECTORY,
          fileSystem: this.disk.fileSystem,
          lock: () => Promise.resolve({ release: () => {} }),
          openStorage: () => openStorage({ port: this.disk.open(thread) }),
        },
        open: (options) => this.#runNode(application, thread, options),
      });
      replica.node.port.acceptProcesses!();
      return replica.node;
    };
    const open = (more: Partial<typeof discovery>): Promise<RunningNode> =>
      discovery === undefined ? this.#runNode(application, thread, node) : discover(more);
    try {
      const reopen = (signal: AbortSignal): Promise<RunningNode> => open({ signal, isRejoining: true });
      return new LocalMember(await open(start), { reopen, survivesFailures: true, onEnded });
    } catch (error) {
      onEnded();
      throw error;
    }
  }

  async #runNode(application: SimApplication, parent: FaultyProcess, options: NodeOptions): Promise<RunningNode> {
    const { settings } = application.options;
    const random = this.random.split(`node ${this.scheduler.now}`);
    if (this.loadMs > 0) await sleep(parent, this.loadMs);
    const { port, attach } = await this.#startNodeThread(application, parent, options, random);
    const node = await openRunningNode(port, parent.clock, settings, random);
    if (this.bucket === undefined) return node;
    // As in backup-worker.ts.
    const thread = this.#spawn(application);
    const bucket = this.bucket.open(thread);
    const access = internalsOf(await openEmbeddedEngine(attach(thread), thread.clock, { ...settings, log: undefined }, random))!;
    const uploader = new Uploader({
      calls: access.context.calls,
      bucket,
      codec: new ObjectCodec(undefined),
      policy: { intervalMs: 2_000, baseIntervalMs: 60_000, retentionMs: RETENTION_MS },
      clock: thread.clock,
      random,
      log: (record) => settings.log!(record),
    });
    const beginExit: ExitWorker["beginExit"] = ({ plan, deadline }) => {
      const { port1, port2 } = new MessageChannel();
      const agentFor = (agent: DeparturePlan["agent"]): LedgerAgent => new LedgerAgent(access, bucket, agent!, () => {});
      const resources = { node: access, uploader, agentHost: { agentFor, isObsolete: false } };
      const finishing =
        plan === undefined
          ? uploader.flush().then(() => undefined)
          : departAtExit(plan, resources, deadline - thread.clock.now());
      void finishing.then((warning) => port2.postMessage(warning, []));
      return port1;
    };
    node.backup = uploader;
    node.watchExit({ beginExit }, application.addExitHandler);
    return node;
  }

  /** As in thread-port.ts and worker.ts. */
  async #startNodeThread(
    application: SimApplication,
    parent: FaultyProcess,
    options: NodeOptions,
    random: SimRandom,
  ): Promise<{ readonly port: NodePort; attach(caller: FaultyProcess): NodePort }> {
    const thread = (this.nodeThread = this.#spawn(application));
    const send = (run: () => void): void => thread.deliverAfter(THREAD_DELAY_MS, run);
    const connect = (caller: FaultyProcess, toNode: (messages: readonly ToNode[]) => void) => {
      const backlog: FromNode[] = [];
      let receive = (messages: readonly FromNode[]): void => void backlog.push(...messages);
      const port: NodePort = {
        post: (messages) => send(() => toNode(messages)),
        onMessages: (listener) => (receive = listener)(backlog.splice(0)),
        onExit: () => {},
        ref: () => {},
        unref: () => {},
        terminate: () => Promise.resolve(),
      };
      const post = (messages: readonly FromNode[]): void => caller.deliverAfter(THREAD_DELAY_MS, () => receive(messages));
      return { port, post, close: () => {} };
    };
    const host = connect(parent, (messages) => {
      if (messages.at(-1)?.kind === "close") listener.close();
      node.receive(messages);
    });
    const attachments = new Attachments({ hostPort: host, receive: (messages) => node.receive(messages) });
    let hasStopped = false;
    const node = await Node.open(
      {
        clock: thread.clock,
        clockOrigin: "machine",
        random,
        openStorage: ({ isCorrupt }) => openStorage({ port: this.disk.open(thread), isCorrupt }),
        createTransport: (hello, events) =>
          Promise.resolve(this.#network.open({ process: thread, address: ADDRESS, hello, events })),
      },
      options,
      (messages) => {
        hasStopped ||= messages.some(({ kind }) => kind === "closed");
        attachments.deliver(messages);
      },
    );
    const succession = new Succession();
    const { maxRequestBytes, maxTxnOps, maxResponseBytes, minKeepAliveTtlMs } = application.options.settings;
    const limits = { maxRequestBytes, maxTxnOps, maxResponseBytes, minKeepAliveTtlMs };
    const description = { pid: 1, processKey: application.name, nodeId: randomId(random), version: VERSION, options: {}, limits };
    const listener = new ProcessListener(
      { directory: this.#directory, description, succession: succession.memory, isProvisional: this.bucket !== undefined },
      { attachments, revision: () => node.revision, notifyHost: () => {} },
      (file, onConnection) => this.#sockets.listen(thread, file, onConnection),
    );
    return {
      port: {
        ...host.port,
        succession,
        hasStopped: () => hasStopped,
        terminate: () => Promise.resolve(thread.kill()),
        acceptProcesses: () => send(() => listener.accept()),
        callRoll: () => send(() => void listener.callRoll(thread.clock)),
      },
      attach: (caller) => {
        const end = connect(caller, (messages) => attachment!.receive(messages));
        const attachment = attachments.attach(end);
        return end.port;
      },
    };
  }
}
