/** `completion` prints a shell completion script for commands and options. */
import type { CliCommand } from "../command.ts";
import { EXIT, usageError } from "../exit.ts";

/** `getCommands` is a function because the list includes this command. It is evaluated when a script is printed. */
export const createCompletionCommand = (getCommands: () => readonly CliCommand[]): CliCommand => ({
  spec: {
    name: "completion",
    summary: "Print a shell completion script. Load it with: source <(d-engine completion bash).",
    positionals: [{ name: "shell" }],
    options: [],
    notes: ["SHELL is bash, zsh or fish."],
  },
  run: async (line, io) => {
    const commands = getCommands();
    const shell = line.positional("shell");
    if (shell === "bash") await io.print(bashScript(commands));
    else if (shell === "zsh") await io.print(`autoload -U +X bashcompinit && bashcompinit\n${bashScript(commands)}`);
    else if (shell === "fish") await io.print(fishScript(commands));
    else throw usageError(`SHELL must be bash, zsh or fish, not ${JSON.stringify(shell)}`);
    return EXIT.ok;
  },
});

const visibleOptions = ({ spec }: CliCommand): string[] =>
  spec.options.filter(({ hidden }) => hidden !== true).map(({ name }) => `--${name}`);

function bashScript(commands: readonly CliCommand[]): string {
  const topLevel = [...new Set(commands.map(({ spec }) => spec.name.split(" ")[0] ?? ""))];
  const subcommands = new Map<string, string[]>();
  for (const { spec } of commands) {
    const [first = "", second] = spec.name.split(" ");
    if (second !== undefined) subcommands.set(first, [...(subcommands.get(first) ?? []), second]);
  }
  const cases = commands.map((command) => `    "${command.spec.name}") words="${visibleOptions(command).join(" ")}" ;;`);
  const subcommandCases = [...subcommands].map(([first, words]) => `      ${first}) words="${words.join(" ")}" ;;`);
  return `_d_engine() {
  local word="\${COMP_WORDS[COMP_CWORD]}" words="" name="\${COMP_WORDS[1]}"
  if [[ $COMP_CWORD -eq 1 ]]; then
    words="${topLevel.join(" ")}"
  elif [[ $COMP_CWORD -eq 2 && $word != -* ]]; then
    case "$name" in
${subcommandCases.join("\n")}
    esac
  else
    case "$name" in ${[...subcommands.keys()].join("|")}) name="$name \${COMP_WORDS[2]}" ;; esac
    case "$name" in
${cases.join("\n")}
    esac
  fi
  COMPREPLY=($(compgen -W "$words" -- "$word"))
}
complete -F _d_engine d-engine
`;
}

function fishScript(commands: readonly CliCommand[]): string {
  const quote = (text: string): string => `'${text.replaceAll("\\", "\\\\").replaceAll("'", "\\'")}'`;
  const lines = ["complete -c d-engine -f"];
  for (const { spec } of commands) {
    const [first = "", second] = spec.name.split(" ");
    const summary = quote(spec.summary.split(". ")[0] ?? "");
    lines.push(
      second === undefined
        ? `complete -c d-engine -n __fish_use_subcommand -a ${first} -d ${summary}`
        : `complete -c d-engine -n "__fish_use_subcommand" -a ${first}\ncomplete -c d-engine -n "__fish_seen_subcommand_from ${first}" -a ${second} -d ${summary}`,
    );
    for (const { name, help, kind, hidden } of spec.options)
      if (hidden !== true)
        lines.push(
          `complete -c d-engine -n "__fish_seen_subcommand_from ${first}" -l ${name}${kind === "flag" ? "" : " -r"} -d ${quote(help)}`,
        );
  }
  return `${[...new Set(lines)].join("\n")}\n`;
}
