/** A semaphore is a lock queue in which each of the oldest `permits` candidates holds a permit. See the Semaphore interface. */
import { invalidArgument } from "../../../errors.ts";
import {
  checkNumber,
  checkOptions,
  optionsOrCallback,
  checkNonEmptyString,
  withOptions,
  type CallbackLast,
} from "../../../client/validation.ts";
import type { Lock, PermitOptions, Semaphore, SemaphoreOptions } from "../api.ts";
import type { FeatureHost, Scope } from "../../../client/scope/scope.ts";
import { toLockRequest, type LockRequest } from "./lock-request.ts";
import { formatPermitValue } from "./lock-values.ts";
import { ACQUIRE_OPTIONS, acquireLock, tryLock, withLock } from "./locks.ts";

/** Maximum permits of a semaphore. An acquisition reads up to this many keys. */
const SEMAPHORE_PERMITS_MAX = 10_000;
export const SEMAPHORES_PREFIX = "__d-engine/semaphores/";

const KNOWN_OPTIONS: ReadonlySet<string> = new Set(["permits"]);

export class NamedSemaphore implements Semaphore {
  readonly name: string;
  readonly prefix: string;
  readonly #scope: Scope;
  readonly #permits: number;

  constructor(scope: Scope, name: string, options: SemaphoreOptions | undefined) {
    checkNonEmptyString(name, "name");
    checkOptions(options, KNOWN_OPTIONS, "options");
    if (options?.permits === undefined) throw invalidArgument("permits", "is required, as in { permits: 3 }");
    checkNumber(options.permits, "permits", { min: 1, max: SEMAPHORE_PERMITS_MAX });
    this.name = name;
    this.prefix = `${SEMAPHORES_PREFIX}${name}/`;
    this.#scope = scope;
    this.#permits = options.permits;
  }

  acquire(...rest: [PermitOptions?]): Promise<Lock> {
    return acquireLock(this.#scope, this.#parse, optionsOrCallback(...rest));
  }

  tryAcquire(...rest: [PermitOptions?]): Promise<Lock | undefined> {
    return tryLock(this.#scope, this.#parse, optionsOrCallback(...rest));
  }

  withPermit<T>(...rest: CallbackLast<PermitOptions, (permit: Lock) => T>): Promise<Awaited<T>> {
    return withLock(this.#scope, this.#parse, ...withOptions(rest));
  }

  readonly #parse = (options: PermitOptions, host: FeatureHost): LockRequest => {
    const name = this.name;
    const permits = this.#permits;
    checkOptions(options, ACQUIRE_OPTIONS, "options");
    const request = toLockRequest(name, options, host);
    const value = formatPermitValue(request.value as string, permits);
    return { ...request, resource: "permit", kind: "semaphore", names: [SEMAPHORES_PREFIX + name], permits, value };
  };
}
