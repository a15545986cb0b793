/**
 * Attaches a value to the application's objects, like a WeakMap. V8's minor collections keep every value of a WeakMap, even if
 * its key is dead, so an entry per request makes the young generation grow to its maximum. A private field dies with its object.
 */

export interface PrivateSlot<Value> {
  /** Returns undefined if `target` has no value, or is not an object. */
  get(target: unknown): Value | undefined;
  set(target: object, value: Value): void;
}

/** A subclass adds its fields to what this constructor returns. */
// oxlint-disable-next-line typescript/no-extraneous-class -- see above
class Existing {
  constructor(target: object) {
    return target;
  }
}

export function createPrivateSlot<Value>(): PrivateSlot<Value> {
  /** A future version of JavaScript may forbid new private fields on these. */
  const ofNonExtensible = new WeakMap<object, Value>();
  return class Slot extends Existing {
    #value: Value | undefined;

    static get(target: unknown): Value | undefined {
      if (typeof target !== "object" || target === null) return undefined;
      return #value in target ? target.#value : ofNonExtensible.get(target);
    }

    static set(target: object, value: Value): void {
      if (#value in target) target.#value = value;
      else if (Object.isExtensible(target)) new Slot(target).#value = value;
      else ofNonExtensible.set(target, value);
    }
  };
}
