/** d-engine/nestjs: a module that provides a client, and runs decorated methods as jobs. */
import { Inject, Logger, type DynamicModule, type FactoryProvider, type ModuleMetadata } from "@nestjs/common";
import { DiscoveryModule, DiscoveryService, MetadataScanner } from "@nestjs/core";
import { invalidArgument, messageOf } from "../errors.ts";
import type { Client } from "../client/client.ts";
import type { ScheduleOptions, SingletonOptions } from "../client/task.ts";
import type { Queue, QueueOptions, WorkOptions } from "../client/queue.ts";
import { checkOptions, checkTimeout } from "../client/validation.ts";
import { QUEUE_CLOSE_TIMEOUT_MS } from "../recipes/limits.ts";
import { checkClientHealth } from "./client-health.ts";

export interface DEngineModuleOptions {
  /** Opens the client, with Engine.open() or connect(). It receives the providers in `inject`. The module closes the client. */
  readonly open: (...injected: never[]) => Client | Promise<Client>;
  readonly inject?: FactoryProvider["inject"] | undefined;
  /** The modules that export the providers in `inject`. */
  readonly imports?: ModuleMetadata["imports"] | undefined;
  /** The options of each queue, by name. Only these queues can be injected and processed. */
  readonly queues?: Readonly<Record<string, QueueOptions>> | undefined;
  /** How long a shutdown waits for running jobs. Defaults to 30,000. */
  readonly drainTimeoutMs?: number | undefined;
}

const MODULE_OPTIONS: ReadonlySet<string> = new Set(["open", "inject", "imports", "queues", "drainTimeoutMs"]);
const JOBS_METADATA = "d-engine:jobs";

/** The injection token of the client. */
export const D_ENGINE = "d-engine:client";

/** Returns the injection token of a queue. */
export function getQueueToken(name: string): string {
  return `d-engine:queue:${name}`;
}

/** Injects the client. */
export function InjectEngine(): PropertyDecorator & ParameterDecorator {
  return Inject(D_ENGINE);
}

/** Injects one of the module's `queues`. */
export function InjectQueue(name: string): PropertyDecorator & ParameterDecorator {
  return Inject(getQueueToken(name));
}

interface JobSetup {
  readonly client: Client;
  readonly queue: (name: string) => Queue;
  /** The decorated method, bound to its instance. */
  readonly run: (...args: readonly unknown[]) => unknown;
  readonly onError: (error: unknown) => void;
}

interface RunningJob {
  close(options: { readonly timeoutMs: number }): Promise<void>;
}

type StartJob = (setup: JobSetup) => RunningJob;

/** The metadata is stored on the function, because decorators that wrap a method copy its metadata from there. */
function jobsOf(method: object): readonly StartJob[] {
  return (Reflect.getMetadata(JOBS_METADATA, method) ?? []) as readonly StartJob[];
}

function jobDecorator(start: StartJob): MethodDecorator {
  return (_target, _name, { value }) => Reflect.defineMetadata(JOBS_METADATA, [...jobsOf(value!), start], value!);
}

/** Runs the method at most once per occurrence, on one replica. It receives a ScheduleContext. See Client.schedule(). */
export function ClusterCron(name: string, when: string | ScheduleOptions): MethodDecorator {
  const options = typeof when === "string" ? { cron: when } : when;
  return jobDecorator(({ client, run, onError }) => client.schedule(name, { onError, ...options }, run));
}

/** Keeps the method running on one replica. It receives a LockContext, and must return when its signal aborts. */
export function ClusterSingleton(name: string, options?: SingletonOptions): MethodDecorator {
  return jobDecorator(({ client, run, onError }) => client.singleton(name, { onError, ...options }, run));
}

/** Makes the method a worker of one of the module's `queues`. It receives the job and its context. See Queue.work(). */
export function QueueProcessor(name: string, options?: WorkOptions): MethodDecorator {
  return jobDecorator(({ queue, run, onError }) => queue(name).work({ onError, ...options }, run));
}

/** An injectable health indicator. Its result has the format of @nestjs/terminus, but that package need not be installed. */
export class DEngineHealth {
  readonly #client: Client;

  constructor(client: Client) {
    this.#client = client;
  }

  /** Reports "down" unless the client can reach a quorum. Never rejects. */
  async check(key = "d-engine"): Promise<Record<string, { status: "up" | "down"; reasons: readonly string[] }>> {
    const { ready, reasons } = await checkClientHealth(this.#client);
    return { [key]: { status: ready ? "up" : "down", reasons } };
  }
}

/** Nest runs the shutdown hooks of a global module last, so the application's hooks can still use the client. */
class JobHost {
  readonly #client: Client;
  readonly #discovery: DiscoveryService;
  readonly #options: DEngineModuleOptions;
  readonly #logger = new Logger("DEngine");
  readonly #jobs: RunningJob[] = [];

  constructor(client: Client, discovery: DiscoveryService, options: DEngineModuleOptions) {
    this.#client = client;
    this.#discovery = discovery;
    this.#options = options;
  }

  onApplicationBootstrap(): void {
    const scanner = new MetadataScanner();
    // An alias provider shares its instance with another provider, so visit each instance only once.
    const seen = new Set<unknown>();
    for (const wrapper of [...this.#discovery.getProviders(), ...this.#discovery.getControllers()]) {
      const instance = wrapper.instance as Record<string, JobSetup["run"]> | undefined;
      if (typeof instance !== "object" || instance === null || seen.has(instance)) continue;
      seen.add(instance);
      const prototype = Object.getPrototypeOf(instance) as Record<string, object>;
      for (const method of scanner.getAllMethodNames(prototype)) {
        for (const start of jobsOf(prototype[method]!)) {
          const label = `${instance.constructor.name}.${method}`;
          if (!wrapper.isDependencyTreeStatic() || wrapper.isTransient)
            throw invalidArgument(label, "is a job, so its class and that class's dependencies must have the default scope");
          this.#start(start, label, (...args) => instance[method]!(...args));
        }
      }
    }
  }

  #start(start: StartJob, label: string, run: JobSetup["run"]): void {
    const { queues = {} } = this.#options;
    const queue = (name: string): Queue => {
      if (Object.hasOwn(queues, name)) return this.#client.queue(name, queues[name]);
      throw invalidArgument(label, `processes the unknown queue "${name}"; add it to the queues of DEngineModule.forRoot()`);
    };
    const onError = (error: unknown): void =>
      this.#logger.error(`${label}: ${messageOf(error)}`, error instanceof Error ? error.stack : undefined);
    this.#jobs.push(start({ client: this.#client, queue, run, onError }));
  }

  async onModuleDestroy(): Promise<void> {
    const { drainTimeoutMs: timeoutMs = QUEUE_CLOSE_TIMEOUT_MS } = this.#options;
    const warn = (error: unknown): void => this.#logger.warn(`a job did not stop: ${messageOf(error)}`);
    await Promise.all(this.#jobs.splice(0).map((job) => job.close({ timeoutMs }).catch(warn)));
  }

  onApplicationShutdown(): Promise<void> {
    return this.#client.close();
  }
}

// oxlint-disable-next-line typescript/no-extraneous-class -- Nest identifies a module by its class
export class DEngineModule {
  /**
   * Returns a global module that provides the client, the `queues` and DEngineHealth. Decorated
   * methods start when the application has bootstrapped, and stop when it closes.
   *
   * @example
   * DEngineModule.forRoot({ open: () => Engine.open({ dataDir: "./data" }), queues: { mail: {} } })
   */
  static forRoot(options: DEngineModuleOptions): DynamicModule {
    checkOptions(options, MODULE_OPTIONS, "options");
    if (typeof options?.open !== "function")
      throw invalidArgument("open", "must be a function, such as () => Engine.open(options)");
    checkTimeout(options.drainTimeoutMs);
    const { open, inject = [], imports = [], queues = {} } = options;
    const exported: FactoryProvider[] = [
      { provide: D_ENGINE, inject, useFactory: open as FactoryProvider["useFactory"] },
      { provide: DEngineHealth, inject: [D_ENGINE], useFactory: (client: Client) => new DEngineHealth(client) },
      ...Object.entries(queues).map(([name, queueOptions]) => ({
        provide: getQueueToken(name),
        inject: [D_ENGINE],
        useFactory: (client: Client) => client.queue(name, queueOptions),
      })),
    ];
    const host = {
      provide: JobHost,
      inject: [D_ENGINE, DiscoveryService],
      useFactory: (client: Client, discovery: DiscoveryService) => new JobHost(client, discovery, options),
    };
    return {
      module: DEngineModule,
      global: true,
      imports: [DiscoveryModule, ...imports],
      providers: [...exported, host],
      exports: exported.map(({ provide }) => provide),
    };
  }
}
