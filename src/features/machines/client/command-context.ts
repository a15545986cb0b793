/** The time and the random numbers of one command, which derive from its log entry. */
import { createHash } from "../../../host/node-builtins.ts";
import { dateOf } from "../../../host/time/clock.ts";
import type { MachineContext } from "../api.ts";

/** The entry's `key` is unique, and contains 128 random bits. */
export interface CommandOrigin {
  readonly key: string;
  readonly revision: number;
  readonly atMs: number;
}

/** Its members are getters, so that they can be destructured, and cost nothing if they are not. */
export class LoggedContext implements MachineContext {
  readonly #origin: CommandOrigin;
  readonly #index: number;
  #draws = 0;

  constructor(origin: CommandOrigin, index: number) {
    this.#origin = origin;
    this.#index = index;
  }

  get sentAt(): Date {
    return dateOf(this.#origin.atMs);
  }

  get revision(): number {
    return this.#origin.revision;
  }

  get random(): () => number {
    return () => Number(this.#draw().readBigUInt64BE() >> 11n) / 2 ** 53;
  }

  get randomUUID(): () => string {
    return () => {
      const bytes = this.#draw();
      // The version and the variant (RFC 9562, section 5.4).
      bytes[6] = 0x40 | (bytes[6]! & 0x0f);
      bytes[8] = 0x80 | (bytes[8]! & 0x3f);
      return bytes.toString("hex", 0, 16).replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
    };
  }

  #draw(): Buffer {
    return createHash("sha256")
      .update(`${this.#origin.key} ${this.#index} ${this.#draws++}`)
      .digest();
  }
}
