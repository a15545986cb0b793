/** Typed accessors for settings. Also collects notices about them. */
import { usageError } from "../exit.ts";
import type { Config, Notice } from "./load-config.ts";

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
   * Returns a number, in milliseconds for durations. Throws ExitError (usage) if it is below `min`.
   * A value above `max` is clamped, with a warning.
   */
  number(
    name: string,
    { min = 0, max = Number.MAX_SAFE_INTEGER }: { readonly min?: number; readonly max?: number } = {},
  ): number | undefined {
    const value = this.#config.get(name)?.value as number | undefined;
    if (value === undefined) return undefined;
    if (value < min) throw usageError(`${name} must be at least ${min}, not ${value}`);
    if (value <= max) return value;
    this.warn(`${name} ${value} exceeds the maximum; using ${max}`);
    return max;
  }

  warn(text: string): void {
    this.notices.push({ level: "warn", text });
  }
}
