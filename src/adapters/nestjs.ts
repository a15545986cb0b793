/** d-engine/nestjs: a module that provides a client, and runs decorated methods as background work. */
import { Inject, Logger, type DynamicModule, type FactoryProvider, type ModuleMetadata } from "@nestjs/common";
import { ContextIdFactory, DiscoveryModule, DiscoveryService, ModuleRef } from "@nestjs/core";
import { invalidArgument } from "../errors.ts";
import type { Client } from "../client/client.ts";
import type { ScheduleOptions, SingletonOptions } from "../features/tasks/api.ts";
import type { Queue, QueueOptions, WorkOptions } from "../features/queues/api.ts";
import type { BackgroundOptions } from "../client/background-work.ts";
import { checkOptions } from "../client/validation.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { FailureLog } from "../client/supervision/failure-log.ts";
import { workControlOf } from "../client/work-control.ts";
import {
  checkWorkSettings,
  closeWithFramework,
  holdApplicationWork,
  type ApplicationWork,
  type WorkSettings,
} from "./work-settings.ts";
import { checkClientHealth } from "./client-health.ts";
import type { Recurrence } from "../client/recurrence.ts";

export interface DEngineModuleOptions extends WorkSettings {
  /** Opens the client, with Engine.open() or connect(). It receives the providers in `inject`. The module closes the client. */
  readonly open?: ((...injected: never[]) => Client | Promise<Client>) | undefined;
  readonly inject?: FactoryProvider["inject"] | undefined;
  /** The modules that export the providers in `inject`. */
  readonly imports?: ModuleMetadata["imports"] | undefined;
  /** The options of each queue, by name. Only these queues can be injected and processed. */
  readonly queues?: Readonly<Record<string, QueueOptions>> | undefined;
}

const MODULE_OPTIONS: ReadonlySet<string> = new Set([
  "open",
  "client",
  "inject",
  "imports",
  "queues",
  "backgroundWork",
  "graceMs",
]);
const WORK_METADATA = "d-engine:work";
/** The injection token of the client together with its shutdown hook. */
const OPENED = "d-engine:opened";
const WORK_HOOKS = "d-engine:work-hooks";

/** The injection token of the client. */
export const D_ENGINE = "d-engine:client";

/** Returns the injection token of a queue. */
export function getEngineQueueToken(name: string): string {
  return `d-engine:queue:${name}`;
}

/** Injects the client. */
export function InjectEngine(): PropertyDecorator & ParameterDecorator {
  return Inject(D_ENGINE);
}

/** Injects one of the module's `queues`. */
export function InjectEngineQueue(name: string): PropertyDecorator & ParameterDecorator {
  return Inject(getEngineQueueToken(name));
}

interface WorkSetup {
  readonly client: Client;
  readonly queue: (name: string) => Queue;
  /** The decorated method, bound to its instance. */
  readonly run: (...args: readonly unknown[]) => unknown;
  /** CLASS.METHOD */
  readonly label: string;
  readonly onError: BackgroundOptions["onError"];
}

type StartWork = (setup: WorkSetup) => unknown;
type ProviderWrapper = ReturnType<DiscoveryService["getProviders"]>[number];
type Instance = Record<string | symbol, WorkSetup["run"]>;

/** The metadata is stored on the prototype, where it survives a decorator that replaces the method. */
function workDecorator(start: StartWork): MethodDecorator {
  return (target, method) => {
    if (typeof target === "function") throw invalidArgument(`${target.name}.${String(method)}`, "must not be static");
    const methods = new Map<string | symbol, StartWork[]>(Reflect.getOwnMetadata(WORK_METADATA, target) as never);
    Reflect.defineMetadata(WORK_METADATA, methods.set(method, [...(methods.get(method) ?? []), start]), target);
  };
}

/** A subclass inherits a method's decorators, unless it has its own for that method. */
function decoratedMethods(prototype: object | null): Map<string | symbol, StartWork[]> {
  if (prototype === null) return new Map();
  const own = (Reflect.getOwnMetadata(WORK_METADATA, prototype) ?? []) as ReturnType<typeof decoratedMethods>;
  return new Map([...decoratedMethods(Object.getPrototypeOf(prototype) as object | null), ...own]);
}

/** Runs the method at most once per occurrence, on one replica. It receives a ScheduleContext. See Client.schedule(). */
export function ClusterCron(name: string, when: Recurrence, options?: ScheduleOptions): MethodDecorator {
  return workDecorator(({ client, run, onError }) => client.schedule(name, when, { onError, ...options }, run));
}

/** Keeps the method running on one replica. It receives a LockContext, and must return when its signal aborts. */
export function ClusterSingleton(name: string, options?: SingletonOptions): MethodDecorator {
  return workDecorator(({ client, run, onError }) => client.singleton(name, { onError, ...options }, run));
}

/** Makes the method a worker of one of the module's `queues`. It receives the job and its context. See Queue.work(). */
export function QueueProcessor(name: string, options?: WorkOptions): MethodDecorator {
  return workDecorator(({ queue, run, label, onError }) => queue(name).work({ id: label, onError, ...options }, run));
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

interface Opened {
  readonly client: Client;
  readonly work: ApplicationWork;
  /** Nest runs the shutdown hooks of a global module last, so the application's hooks can still use the client. */
  onApplicationShutdown(): Promise<void>;
}

/** Starts background work after all other bootstrap hooks, and closes it before all other destroy hooks. */
function createWorkHooks({ client, work }: Opened, discovery: DiscoveryService, options: DEngineModuleOptions): object {
  const logger = new Logger("DEngine");
  // Nest has no hook for the end of startup. It starts modules by descending distance from the root, and stops them in reverse.
  for (const { token, host } of discovery.getProviders()) if (token === WORK_HOOKS) host!.distance = -1;

  function startWork(start: StartWork, label: string, run: WorkSetup["run"]): void {
    const { queues = {} } = options;
    const queue = (name: string): Queue => {
      if (Object.hasOwn(queues, name)) return client.queue(name, queues[name]);
      throw invalidArgument(label, `processes the unknown queue "${name}"; add it to the queues of DEngineModule.forRoot()`);
    };
    const log = new FailureLog(createNodeClock(), ({ message, fields }) => logger.error(`${label}: ${message}`, fields["stack"]));
    start({ client, queue, run, label, onError: (error, context) => log.write(error, context) });
  }

  function onApplicationBootstrap(): void {
    // An alias provider shares its instance with another provider, so visit each instance only once.
    const seen = new Set<unknown>();
    for (const wrapper of [...discovery.getProviders(), ...discovery.getControllers()]) {
      const instance = wrapper.instance as Instance | undefined;
      if (typeof instance !== "object" || instance === null || seen.has(instance)) continue;
      seen.add(instance);
      for (const [method, starts] of decoratedMethods(Object.getPrototypeOf(instance) as object | null)) {
        const run: WorkSetup["run"] = async (...args) => (await resolveInstance(wrapper, args[0]))[method]!(...args);
        for (const start of starts) startWork(start, `${instance.constructor.name}.${String(method)}`, run);
      }
    }
    if (options.backgroundWork !== false) work.release();
  }

  return { onApplicationBootstrap, onModuleDestroy: () => work.close() };
}

/** A request-scoped or transient provider gets a new instance for each run, with the method's first argument as its REQUEST. */
async function resolveInstance(wrapper: ProviderWrapper, request: unknown): Promise<Instance> {
  if (wrapper.isDependencyTreeStatic() && !wrapper.isTransient) return wrapper.instance as Instance;
  const moduleRef = wrapper.host!.getProviderByKey<ModuleRef>(ModuleRef).instance;
  const contextId = ContextIdFactory.create();
  moduleRef.registerRequestByContextId(request, contextId);
  return await moduleRef.resolve<Instance>(wrapper.token, contextId);
}

// oxlint-disable-next-line typescript/no-extraneous-class -- Nest identifies a module by its class
class DEngineWorkModule {}

// oxlint-disable-next-line typescript/no-extraneous-class -- Nest identifies a module by its class
export class DEngineModule {
  /**
   * Returns a global module that provides the client, the `queues` and DEngineHealth. Background work, decorated
   * or not, starts after the last `onApplicationBootstrap` hook, and is closed before the first `onModuleDestroy` hook.
   *
   * @example
   * DEngineModule.forRoot({ open: () => Engine.open(), queues: { mail: {} } })
   */
  static forRoot(options: DEngineModuleOptions): DynamicModule {
    checkOptions(options, MODULE_OPTIONS, "options");
    checkWorkSettings(options ?? {});
    const { open, inject = [], imports = [], queues = {} } = options;
    const openClient = async (...injected: never[]): Promise<Opened> => {
      const client = await (options.client ?? open!(...injected));
      return {
        client,
        work: holdApplicationWork(workControlOf(client), options),
        onApplicationShutdown: () => closeWithFramework(client, options),
      };
    };
    const exported: FactoryProvider[] = [
      { provide: OPENED, inject, useFactory: openClient as FactoryProvider["useFactory"] },
      { provide: D_ENGINE, inject: [OPENED], useFactory: ({ client }: Opened) => client },
      { provide: DEngineHealth, inject: [D_ENGINE], useFactory: (client: Client) => new DEngineHealth(client) },
      ...Object.entries(queues).map(([name, queueOptions]) => ({
        provide: getEngineQueueToken(name),
        inject: [D_ENGINE],
        useFactory: (client: Client) => client.queue(name, queueOptions),
      })),
    ];
    const hooks = {
      provide: WORK_HOOKS,
      inject: [OPENED, DiscoveryService],
      useFactory: (opened: Opened, discovery: DiscoveryService) => createWorkHooks(opened, discovery, options),
    };
    return {
      module: DEngineModule,
      global: true,
      imports: [{ module: DEngineWorkModule, imports: [DiscoveryModule], providers: [hooks] }, ...imports],
      providers: exported,
      exports: exported.map(({ provide }) => provide),
    };
  }
}
