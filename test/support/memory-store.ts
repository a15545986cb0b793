/** An ObjectStore as an application would write it. It passes the conformance suite. */
import type { ListedObject, ObjectStore } from "../../src/client/backup-access.ts";

export class MemoryStore implements ObjectStore {
  readonly url = "memory://store";
  readonly objects: Map<string, Uint8Array>;

  constructor(objects: Map<string, Uint8Array> = new Map()) {
    this.objects = objects;
  }

  async create(name: string, bytes: Uint8Array): Promise<boolean> {
    return !this.objects.has(name) && this.objects.set(name, bytes).has(name);
  }

  async get(name: string): Promise<Uint8Array | undefined> {
    return this.objects.get(name);
  }

  async has(name: string): Promise<boolean> {
    return this.objects.has(name);
  }

  async list(prefix: string, visit: (object: ListedObject) => void): Promise<void> {
    for (const [name, { length }] of this.objects) if (name.startsWith(prefix)) visit({ name, bytes: length });
  }

  async delete(name: string): Promise<void> {
    this.objects.delete(name);
  }
}
