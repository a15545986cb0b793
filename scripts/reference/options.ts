/** Renders the options from their doc comments, and those of Engine.open also from their rows in the table. */
import { MEMBER_SETTINGS } from "../../src/options/member-settings.ts";
import { OPTIONS, type OptionPath } from "../../src/options/option-table.ts";
import { variableName } from "../../src/options/setting.ts";
import { code, fillTemplate, table } from "./markdown.ts";
import { readProperties } from "./properties.ts";

const SCOPES = {
  process: "",
  node: " Processes on one directory should agree.",
  member: " Processes on one directory must agree.",
};

function describeRow(path: string): string {
  const settings = MEMBER_SETTINGS.filter(
    ({ option }) => option === path || (path === "peer.tls.client" && option?.startsWith(path)),
  );
  const names = settings.map(
    ({ name, isSecret }) => ` Variable ${code(variableName(name))}${isSecret ? "" : `, flag ${code(`--${name}`)}`}.`,
  );
  return names.join("") + SCOPES[OPTIONS[path as OptionPath].scope ?? "process"];
}

/** An option whose type names an interface of options is followed by those. */
function render(interfaces: readonly string[], describe: (path: string) => string = () => "", prefix = ""): string {
  const sections = readProperties(...interfaces).map(({ name, type, description }) => {
    if (description === "") throw new Error(`the option ${prefix}${name} has no doc comment`);
    const section = `### ${code(prefix + name)}\n\nType ${code(type)}.${describe(prefix + name)}\n\n${description}`;
    const group = /\b(?:Peer|PeerTls|History|Limit|Audit|Backup|ServerTls|Auth|Http)Options\b/.exec(type)?.[0];
    if (group === undefined) return section;
    return `${section}\n\n${render(group === "BackupOptions" ? ["BackupLocation", group] : [group], describe, `${prefix}${name}.`)}`;
  });
  return sections.join("\n\n");
}

export function renderOptions(): string {
  const others = MEMBER_SETTINGS.filter(({ option }) => option === undefined);
  return fillTemplate("options.md", {
    open: render(["EngineOptions", "OpenOptions"], describeRow),
    serve: render(["ServeOptions"]),
    connect: render(["ConnectOptions"]),
    others: table(
      ["Variable", "What it sets"],
      others.map(({ name, help }) => [code(variableName(name)), `${help}.`]),
    ),
  });
}
