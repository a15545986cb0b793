/** The result of parsing a command line, and the option types that commander lacks. */
import { InvalidArgumentError, Option } from "commander";
import { assert } from "../core/assert.ts";

export function parseInteger(text: string): number {
  if (!/^-?\d+$/.test(text)) throw new InvalidArgumentError("It must be an integer.");
  if (!Number.isSafeInteger(Number(text))) throw new InvalidArgumentError("It is too large.");
  return Number(text);
}

/** Returns an option whose choices ignore case, because etcdctl spells some of them in uppercase. */
export function choiceOption(flags: string, description: string, choices: readonly string[]): Option {
  const option = new Option(flags, description).choices(choices);
  const parseChoice = option.parseArg!;
  return option.argParser((text: string, previous: string) => parseChoice(text.toLowerCase(), previous));
}

/** A parsed command line. Options and positional arguments are looked up by name. */
export class CommandLine {
  readonly #values: ReadonlyMap<string, unknown>;
  readonly #positionals: ReadonlyMap<string, string | undefined>;
  /** The arguments of a variadic positional. */
  readonly rest: readonly string[];

  constructor(
    values: ReadonlyMap<string, unknown>,
    positionals: ReadonlyMap<string, string | undefined>,
    rest: readonly string[],
  ) {
    this.#values = values;
    this.#positionals = positionals;
    this.rest = rest;
  }

  /** Returns a copy with one more option set. */
  with(name: string, value: string): CommandLine {
    return new CommandLine(new Map(this.#values).set(name, value), this.#positionals, this.rest);
  }

  /** Returns whether an option was given, even as --flag=false. */
  has(name: string): boolean {
    return this.#values.get(name) !== undefined;
  }

  flag(name: string): boolean {
    return this.#values.get(name) === true;
  }

  text(name: string): string | undefined {
    const value = this.#values.get(name);
    return typeof value === "string" ? value : undefined;
  }

  number(name: string): number | undefined {
    const value = this.#values.get(name);
    return typeof value === "number" ? value : undefined;
  }

  positional(name: string): string {
    const value = this.#positionals.get(name);
    assert(value !== undefined, "the argument is required");
    return value;
  }

  optionalPositional(name: string): string | undefined {
    return this.#positionals.get(name);
  }
}
