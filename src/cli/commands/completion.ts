/** `completion` prints a shell completion script for commands and options. */
import { Argument, type Command, type Option } from "commander";
import { type CliCommand, defineCommand } from "../command.ts";
import { EXIT } from "../exit.ts";

export const createCompletionCommand = (program: Command): CliCommand =>
  defineCommand("completion")
    .description("Print a shell completion script. Load it with: source <(d-engine completion bash).")
    .addArgument(new Argument("<shell>", "Name of the shell").choices(["bash", "zsh", "fish"]))
    .runs(async (line, io) => {
      const shell = line.positional("shell");
      if (shell === "zsh") await io.print("autoload -U +X bashcompinit && bashcompinit\n");
      await io.print(shell === "fish" ? fishScript(program) : bashScript(program));
      return EXIT.ok;
    });

/** Returns the commands that can be run, as opposed to groups. */
export const leafCommands = (command: Command): CliCommand[] =>
  command.commands.length === 0 ? [command as CliCommand] : command.commands.flatMap(leafCommands);

const visibleOptions = ({ options }: Command): Option[] => options.filter(({ hidden }) => !hidden);
const namesOf = (commands: readonly Command[]): string[] => commands.map((command) => command.name());

function bashScript(program: Command): string {
  const groups = program.commands.filter(({ commands }) => commands.length > 0);
  const cases = leafCommands(program).map((command) => {
    const flags = visibleOptions(command).map(({ long }) => long);
    return `    "${command.path}") words="${flags.join(" ")}" ;;`;
  });
  const subcommandCases = groups.map((group) => `      ${group.name()}) words="${namesOf(group.commands).join(" ")}" ;;`);
  return `_d_engine() {
  local word="\${COMP_WORDS[COMP_CWORD]}" words="" name="\${COMP_WORDS[1]}"
  if [[ $COMP_CWORD -eq 1 ]]; then
    words="${namesOf(program.commands).join(" ")}"
  elif [[ $COMP_CWORD -eq 2 && $word != -* ]]; then
    case "$name" in
${subcommandCases.join("\n")}
    esac
  else
    case "$name" in ${namesOf(groups).join("|")}) name="$name \${COMP_WORDS[2]}" ;; esac
    case "$name" in
${cases.join("\n")}
    esac
  fi
  COMPREPLY=($(compgen -W "$words" -- "$word"))
}
complete -F _d_engine d-engine
`;
}

function fishScript(program: Command): string {
  const quote = (text: string): string => `'${text.replaceAll("\\", "\\\\").replaceAll("'", "\\'")}'`;
  const lines = ["complete -c d-engine -f"];
  for (const command of program.commands) {
    const inside = `complete -c d-engine -n "__fish_seen_subcommand_from ${command.name()}"`;
    lines.push(`complete -c d-engine -n __fish_use_subcommand -a ${command.name()} -d ${quote(command.summary())}`);
    for (const verb of command.commands) lines.push(`${inside} -a ${verb.name()} -d ${quote(verb.summary())}`);
    for (const option of leafCommands(command).flatMap(visibleOptions))
      lines.push(`${inside} -l ${option.name()}${option.required ? " -r" : ""} -d ${quote(option.description)}`);
  }
  return `${[...new Set(lines)].join("\n")}\n`;
}
