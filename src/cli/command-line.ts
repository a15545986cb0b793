/**
 * The command-line parser. Each command declares a table of its options and positional arguments
 * ("words"), which also drives help and shell completion. The error for an unknown option suggests
 * the closest known one.
 */
import { usageError } from "./exit.ts";

/**
 * A "flag" takes no value. A "list" may be repeated. An "ignored" option takes any value after "=",
 * or none.
 */
export type OptionKind = "flag" | "text" | "number" | "list" | "ignored";

export interface OptionSpec {
  /** The name without leading dashes. */
  readonly name: string;
  readonly kind: OptionKind;
  /** One letter, as in "-o". */
  readonly short?: string;
  /** The value's placeholder in the help, such as FILE. */
  readonly value?: string;
  readonly help: string;
  /** The allowed values. */
  readonly choices?: readonly string[];
  /** Hides the option from the help. It is accepted only for compatibility with etcd command lines. */
  readonly hidden?: boolean;
}

export interface WordSpec {
  readonly name: string;
  readonly optional?: boolean;
  /**
   * Consumes all remaining arguments. Options after the first word of a "command" belong to that
   * command, not to the CLI.
   */
  readonly rest?: "words" | "command";
}

export interface CommandSpec {
  /** One or two words, such as "put" or "lease grant". */
  readonly name: string;
  readonly summary: string;
  readonly words: readonly WordSpec[];
  readonly options: readonly OptionSpec[];
  /** Lines shown below the options in the help. */
  readonly notes?: readonly string[];
}

type OptionValue = string | boolean | readonly string[];

/** A parsed command line. Options and positional arguments are looked up by name. */
export class CommandLine {
  readonly #values: ReadonlyMap<string, OptionValue>;
  readonly #words: ReadonlyMap<string, string>;
  /** The arguments consumed by the `rest` positional. */
  readonly rest: readonly string[];

  constructor(values: ReadonlyMap<string, OptionValue>, words: ReadonlyMap<string, string>, rest: readonly string[]) {
    this.#values = values;
    this.#words = words;
    this.rest = rest;
  }

  /** Returns a copy with one more option set. */
  with(name: string, value: string): CommandLine {
    return new CommandLine(new Map(this.#values).set(name, value), this.#words, this.rest);
  }

  /** Returns whether an option was given, even as --flag=false. */
  has(name: string): boolean {
    return this.#values.has(name);
  }

  flag(name: string): boolean {
    return this.#values.get(name) === true;
  }

  text(name: string): string | undefined {
    const value = this.#values.get(name);
    return typeof value === "string" ? value : undefined;
  }

  list(name: string): readonly string[] {
    const value = this.#values.get(name);
    return Array.isArray(value) ? value : [];
  }

  /** Returns an integer option, which parseCommandLine() has already validated. */
  number(name: string): number | undefined {
    const value = this.text(name);
    return value === undefined ? undefined : Number(value);
  }

  word(name: string): string {
    const value = this.#words.get(name);
    if (value === undefined) throw usageError(`missing argument ${name.toUpperCase()}`);
    return value;
  }

  optionalWord(name: string): string | undefined {
    return this.#words.get(name);
  }
}

/** The boolean flag values that Go programs accept. */
const FLAG_VALUES: Readonly<Record<string, boolean>> = {
  ...Object.fromEntries(["1", "t", "T", "true", "TRUE", "True"].map((text) => [text, true])),
  ...Object.fromEntries(["0", "f", "F", "false", "FALSE", "False"].map((text) => [text, false])),
};

/** Returns undefined if the text is not a boolean. */
export const flagValue = (text: string): boolean | undefined =>
  Object.hasOwn(FLAG_VALUES, text) ? FLAG_VALUES[text] : undefined;

/** Throws ExitError (usage). Everything after "--" is positional. */
export function parseCommandLine(spec: CommandSpec, args: readonly string[]): CommandLine {
  // Node.js decodes arguments as UTF-8, replacing invalid bytes, so the CLI would otherwise write a
  // different key than intended.
  const lost = args.find((arg) => arg.includes("\uFFFD"));
  if (lost !== undefined)
    throw usageError(
      `argument ${JSON.stringify(lost)} is not valid UTF-8 or contains U+FFFD; pass binary values on standard input`,
    );
  const byName = new Map(spec.options.map((option) => [option.name, option]));
  const byShort = new Map(spec.options.filter(({ short }) => short !== undefined).map((option) => [option.short, option]));
  const values = new Map<string, string | boolean | string[]>();
  const words: string[] = [];
  const behind: string[] = [];
  const take = (option: OptionSpec, shown: string, inline: string | undefined, next: () => string | undefined): void => {
    if (option.kind === "ignored") {
      values.set(option.name, inline ?? "true");
      return;
    }
    if (option.kind === "flag") {
      const value = inline === undefined ? true : flagValue(inline);
      if (value === undefined) throw usageError(`${shown} takes no value other than =true or =false`);
      values.set(option.name, value);
      return;
    }
    const given = inline ?? next();
    if (given === undefined) throw usageError(`${shown} requires a value`);
    // etcdctl spells some of these values in uppercase.
    const value = option.choices?.find((choice) => choice === given.toLowerCase()) ?? given;
    if (option.kind === "number" && !/^-?\d+$/.test(value))
      throw usageError(`${shown} requires an integer, not ${JSON.stringify(value)}`);
    if (option.kind === "number" && !Number.isSafeInteger(Number(value))) throw usageError(`${shown} ${value} is too large`);
    if (option.choices !== undefined && !option.choices.includes(value))
      throw usageError(`${shown} must be one of ${option.choices.join(", ")}, not ${JSON.stringify(value)}`);
    if (option.kind === "list") {
      const list = values.get(option.name);
      values.set(option.name, Array.isArray(list) ? [...list, value] : [value]);
    } else values.set(option.name, value);
  };
  const hasCommand = spec.words.some(({ rest }) => rest === "command");
  for (let i = 0; i < args.length; i += 1) {
    const arg = args[i] ?? "";
    const next = (): string | undefined => args[++i];
    if (arg === "--") {
      (hasCommand ? behind : words).push(...args.slice(i + 1));
      break;
    }
    const long = /^--([^=]+)(?:=([\s\S]*))?$/.exec(arg);
    if (long !== null) {
      const option = byName.get(long[1] ?? "");
      if (option === undefined) throw usageError(unknownOption(`--${long[1] ?? ""}`, spec));
      take(option, `--${option.name}`, long[2], next);
    } else if (/^-[A-Za-z]/.test(arg)) {
      const letter = arg[1] ?? "";
      const option = byShort.get(letter) ?? byName.get(arg.slice(1).split("=", 1)[0] ?? "");
      if (option === undefined) throw usageError(unknownOption(arg, spec));
      // Go programs accept a long option with a single dash, as in -name.
      if (option.short !== letter || arg.length > 2) {
        const [name, ...value] = arg.slice(1).split("=");
        if (option.name === name) {
          take(option, `--${option.name}`, value.length === 0 ? undefined : value.join("="), next);
          continue;
        }
      }
      take(option, `-${letter}`, arg.length > 2 ? arg.slice(2) : undefined, next);
    } else {
      words.push(arg);
      // Everything after the first word of the command to run belongs to that command.
      if (hasCommand && words.length >= spec.words.length) {
        words.push(...args.slice(i + 1));
        break;
      }
    }
  }
  return placeWords(spec, { words, behind }, values);
}

function placeWords(
  spec: CommandSpec,
  { words, behind }: { readonly words: readonly string[]; readonly behind: readonly string[] },
  values: ReadonlyMap<string, OptionValue>,
): CommandLine {
  const placed = new Map<string, string>();
  let at = 0;
  for (const word of spec.words) {
    if (word.rest !== undefined) break;
    const value = words[at];
    if (value === undefined) {
      if (word.optional === true) continue;
      throw usageError(`missing argument ${word.name.toUpperCase()}`);
    }
    placed.set(word.name, value);
    at += 1;
  }
  const rest = [...words.slice(at), ...behind];
  const restWord = spec.words.find((word) => word.rest !== undefined);
  if (restWord === undefined && rest.length > 0) throw usageError(`unexpected argument ${JSON.stringify(rest[0])}`);
  if (restWord !== undefined && restWord.optional !== true && rest.length === 0)
    throw usageError(`missing argument ${restWord.name.toUpperCase()}`);
  return new CommandLine(values, placed, rest);
}

/** Maps familiar etcdctl options to their names here. */
const ETCDCTLS: Readonly<Record<string, string>> = { w: "output", "write-out": "output" };

function unknownOption(given: string, spec: CommandSpec): string {
  const ours = ETCDCTLS[given.replace(/^-+/, "")];
  if (spec.options.some(({ name }) => name === ours)) return `unknown option ${given}; use --${ours} instead`;
  const near = nearest(
    given.replace(/^-+/, ""),
    spec.options.filter(({ hidden }) => hidden !== true).map(({ name }) => name),
  );
  const words = spec.words.length === 0 ? "" : "; put arguments that start with - after --";
  return `unknown option ${given}${near === undefined ? words : `; did you mean --${near}?`}`;
}

/**
 * Returns the only known name that starts with `given`, or else the one with the smallest edit
 * distance. Returns undefined if none is close.
 */
export function nearest(given: string, known: readonly string[]): string | undefined {
  const begun = known.filter((name) => given !== "" && name.startsWith(`${given}-`));
  if (begun.length === 1) return begun[0];
  let best: string | undefined;
  let least = Math.max(2, Math.floor(given.length / 3)) + 1;
  for (const name of known) {
    const distance = editDistance(given, name);
    if (distance < least) {
      least = distance;
      best = name;
    }
  }
  return best;
}

function editDistance(left: string, right: string): number {
  let row = Array.from({ length: right.length + 1 }, (_, i) => i);
  for (let i = 1; i <= left.length; i += 1) {
    const next = [i];
    for (let j = 1; j <= right.length; j += 1) {
      const change = (row[j - 1] ?? 0) + (left[i - 1] === right[j - 1] ? 0 : 1);
      next.push(Math.min(change, (row[j] ?? 0) + 1, (next[j - 1] ?? 0) + 1));
    }
    row = next;
  }
  return row[right.length] ?? 0;
}

/** Returns a command's help text. */
export function helpOf(spec: CommandSpec): string {
  const words = spec.words.map(({ name, optional, rest }) => {
    const shown = rest !== undefined ? `${name.toUpperCase()}...` : name.toUpperCase();
    return optional === true ? `[${shown}]` : shown;
  });
  const options = spec.options.filter(({ hidden }) => hidden !== true);
  const left = options.map(
    ({ name, short, kind, value, choices }) =>
      `${short === undefined ? "   " : `-${short},`} --${name}${kind === "flag" ? "" : ` ${choices?.join("|") ?? value ?? kind.toUpperCase()}`}`,
  );
  const width = Math.min(44, Math.max(0, ...left.map((each) => each.length)));
  const lines = [
    `usage: d-engine ${[spec.name, ...words].join(" ")}${options.length === 0 ? "" : " [OPTIONS]"}`,
    "",
    spec.summary,
  ];
  if (options.length > 0) lines.push("", ...options.map(({ help }, i) => `  ${(left[i] ?? "").padEnd(width)}  ${help}`));
  if (spec.notes !== undefined) lines.push("", ...spec.notes);
  return `${lines.join("\n")}\n`;
}
