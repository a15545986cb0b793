/** Typed accessors for settings. Also collects notices about them. */
import { messageOf } from "../../errors.ts";
import { SettingError, type Config, type Notice } from "./setting.ts";
import { readFileSync } from "../../host/files/node-files.ts";

export class SettingsReader {
  readonly notices: Notice[] = [];
  readonly #config: Config;

  constructor(config: Config) {
    this.#config = config;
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

  /**
   * Returns a number, in milliseconds for durations. Throws SettingError if it is below `min`.
   * A value above `max` is clamped, with a warning.
   */
  number(name: string, { min = 0, max = Number.MAX_SAFE_INTEGER }: { min?: number; max?: number } = {}): number | undefined {
    const value = this.#config.get(name)?.value as number | undefined;
    if (value === undefined) return undefined;
    if (value < min) throw new SettingError(`${name} must be at least ${min}, not ${value}`);
    if (value <= max) return value;
    /**
     * @message exceeds the maximum; using
     * @message bcrypt-cost ... is outside the range
     * @message from DNS instead of the configured name
     * The value in the message applies instead of yours. Change your setting to match.
     */
    this.warn(`${name} ${value} exceeds the maximum; using ${max}`);
    return max;
  }

  /** Returns a duration in milliseconds. A setting of 0 means never. */
  durationOrNever(name: string): number | undefined {
    const ms = this.number(name);
    return ms === 0 ? Number.POSITIVE_INFINITY : ms;
  }

  /** Returns the setting `name`, or the contents of the file in `name`-file. Throws SettingError. */
  secret(name: string): string | undefined {
    const file = this.text(`${name}-file`);
    if (file === undefined) return this.text(name);
    if (this.text(name) !== undefined) throw new SettingError(`${name} and ${name}-file are mutually exclusive`);
    try {
      return readFileSync(file, "utf8");
    } catch (error) {
      throw new SettingError(`failed to read ${name}-file: ${messageOf(error)}`);
    }
  }

  warn(text: string): void {
    this.notices.push({ level: "warn", text });
  }
}
