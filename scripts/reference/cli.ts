/** Renders the CLI's help, and what it does with each of etcd's settings. */
import type { CliCommand } from "../../src/cli/command.ts";
import { leafCommands } from "../../src/cli/commands/completion.ts";
import { SETTINGS } from "../../src/options/server-settings.ts";
import { program } from "../../src/cli/program.ts";
import { code, fillTemplate, table } from "./markdown.ts";

const block = (text: string): string => `\`\`\`text\n${text.trimEnd()}\n\`\`\``;
const list = (names: readonly string[] = []): string => names.map(code).join(", ");

/** Returns a command's help, with a link in place of the options that all client commands share. */
function describeCommand(command: CliCommand): string {
  const help = command.helpInformation().replace(/^ {2}-h, --help.*\n/m, "");
  if (command.path.startsWith("config "))
    return `${block(help.split("Options:")[0]!)}\n\nAccepts \`--output\` and the options of [serve](#serve).`;
  const [own = "", shared] = help.split("Client options:");
  if (shared === undefined) return block(own);
  const rest = own.replace(/^ {2}-o, --output .*"text", "json"\)\n/m, "");
  const accepts = `Accepts ${rest === own ? "" : "`--output` and "}the [client options](#client-options).`;
  return `${block(rest.replace(/Options:\s*$/, ""))}\n\n${accepts}`;
}

export function renderCli(): string {
  const commands = leafCommands(program);
  const help = program.helpInformation();
  const ignored = Map.groupBy(
    SETTINGS.filter(({ ignoredReason, isStrict }) => ignoredReason !== undefined && isStrict !== true),
    ({ ignoredReason }) => ignoredReason!,
  );
  return fillTemplate("cli.md", {
    commandAliases: commands.flatMap((each) => each.aliases().map((alias) => `${code(alias)} for ${code(each.path)}`)).join(", "),
    overview: block(help.replace(/Options:[^]*(?=Commands:)/, "")),
    clientOptions: block(/(?<=Client options:\n)[^]*(?=Commands:)/.exec(help)![0]),
    commands: commands.map((command) => `## ${command.path}\n\n${describeCommand(command)}`).join("\n\n"),
    aliases: table(
      ["etcd", "d-engine"],
      SETTINGS.flatMap(({ name, aliases }) => (aliases === undefined ? [] : [[list(aliases), code(name)]])),
    ),
    ignored: table(
      ["settings", "why they are ignored"],
      Array.from(ignored, ([reason, settings]) => [list(settings.map(({ name }) => name)), reason]),
    ),
    rejected: table(
      ["setting", "accepted", "why other values are rejected"],
      SETTINGS.filter(({ isStrict }) => isStrict === true).map(({ name, equivalentValues, ignoredReason = "" }) => [
        code(name),
        list(equivalentValues),
        ignoredReason,
      ]),
    ),
  });
}
