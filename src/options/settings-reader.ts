/** Typed accessors for settings. Also collects notices about them. */
import { readTextFile } from "../host/files/node-text-file.ts";
import { messageOf } from "../errors.ts";
import { SettingError, type Config, type Notice, type SettingValue } from "./setting.ts";

export class SettingsReader {
  readonly notices: Notice[] = [];
  readonly #config: Config;
  readonly #spell: (name: string) => string;

  /** `spell` turns a setting's name into the one that the user types, such as that of its variable. */
  constructor(config: Config, spell: (name: string) => string = (name) => name) {
    this.#config = config;
    this.#spell = spell;
  }

  /** Returns the name for a message: etcd's, if the user has used that. */
  nameOf(name: string): string {
    return this.#spell(this.#config.get(name)?.alias ?? name);
  }

  /** Returns the error for a setting that lacks another. */
  requires(name: string, other: string, more = ""): SettingError {
    return new SettingError(`${this.nameOf(name)} requires ${this.nameOf(other)}${more}`);
  }

  /** Throws SettingError if only one setting of a pair is given. */
  checkBothOrNeither(first: string, second: string): void {
    if (this.has(first) !== this.has(second)) throw this.has(first) ? this.requires(first, second) : this.requires(second, first);
  }

  /** Throws SettingError if both settings are given. */
  checkMutuallyExclusive(first: string, second: string): void {
    if (this.has(first) && this.has(second))
      throw new SettingError(`${this.nameOf(first)} and ${this.nameOf(second)} are mutually exclusive`);
  }

  /** An empty list counts as unset. */
  has(name: string): boolean {
    return String(this.value(name) ?? "") !== "";
  }

  value(name: string): SettingValue | undefined {
    return this.#config.get(name)?.value;
  }

  /** Returns whether the setting is given under our name for it, rather than etcd's. */
  hasOwnName(name: string): boolean {
    return this.#config.has(name) && this.#config.get(name)!.alias === undefined;
  }

  text(name: string): string | undefined {
    return this.#config.get(name)?.value as string | undefined;
  }

  flag(name: string): boolean {
    return this.#config.get(name)?.value === true;
  }

  list(name: string): readonly string[] | undefined {
    return this.#config.get(name)?.value as readonly string[] | undefined;
  }

  /** Returns undefined if every name is allowed. */
  allowList(name: string): readonly string[] | undefined {
    return this.list(name)?.length ? this.list(name) : undefined;
  }

  /**
   * Returns a number, in milliseconds for durations. Throws SettingError if it is below `min`.
   * A value above `max` is clamped, with a warning.
   */
  number(name: string, { min = 0, max = Number.MAX_SAFE_INTEGER }: { min?: number; max?: number } = {}): number | undefined {
    const value = this.#config.get(name)?.value as number | undefined;
    if (value === undefined) return undefined;
    if (value < min) throw new SettingError(`${this.nameOf(name)} must be at least ${min}, not ${value}`);
    if (value <= max) return value;
    /**
     * @message exceeds the maximum; using
     * @message bcrypt-cost ... is outside the range
     * @message from DNS instead of the configured name
     * The value in the message applies instead of yours. Change your setting to match.
     */
    this.warn(`${this.nameOf(name)} ${value} exceeds the maximum; using ${max}`);
    return max;
  }

  /** Returns the setting `name`, or the contents of the file in `name`-file. Throws SettingError. */
  secret(name: string): string | undefined {
    const file = this.text(`${name}-file`);
    if (file === undefined) return this.text(name);
    this.checkMutuallyExclusive(name, `${name}-file`);
    try {
      return readTextFile(file).trim();
    } catch (error) {
      throw new SettingError(`failed to read ${this.nameOf(`${name}-file`)}: ${messageOf(error)}`);
    }
  }

  warn(text: string): void {
    if (!this.notices.some((notice) => notice.text === text)) this.notices.push({ level: "warn", text });
  }
}
