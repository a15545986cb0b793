/** Renders the options from their doc comments, and their variables and flags from the declarations of the settings. */
import { MEMBER_SETTINGS } from "../../src/engine/settings/member-settings.ts";
import { settingName, variableName, type Setting } from "../../src/engine/settings/setting.ts";
import { code, fillTemplate, table } from "./markdown.ts";
import { readProperties } from "./properties.ts";

/** The options that are groups of options, and the interfaces that declare their members. */
type Groups = Readonly<Record<string, readonly string[]>>;

const OPEN_GROUPS: Groups = {
  "": ["EngineOptions", "OpenOptions"],
  peer: ["PeerOptions"],
  "peer.tls": ["PeerTlsOptions"],
  history: ["HistoryOptions"],
  limits: ["LimitOptions"],
  audit: ["AuditOptions"],
  backup: ["BackupLocation", "BackupOptions"],
};
const SERVE_GROUPS: Groups = { "": ["ServeOptions"], tls: ["ServerTlsOptions"], auth: ["AuthOptions"], http: ["HttpOptions"] };
const CONNECT_GROUPS: Groups = { "": ["ConnectOptions"] };

function settingsOf(option: string): readonly Setting[] {
  const names = ["", "-file", "-cert-file", "-key-file"].map((suffix) => settingName(option) + suffix);
  return option in OPEN_GROUPS ? [] : MEMBER_SETTINGS.filter(({ name }) => names.includes(name));
}

function describeSetting({ name, isSecret }: Setting): string {
  return `Variable ${code(variableName(name))}${isSecret === true ? "" : `, flag ${code(`--${name}`)}`}.`;
}

function listOptions(groups: Groups, group = ""): readonly { readonly path: string; readonly text: string }[] {
  return readProperties(...groups[group]!).flatMap(({ name, type, description }) => {
    const path = group === "" ? name : `${group}.${name}`;
    if (description === "") throw new Error(`the option ${path} has no doc comment`);
    const settings = groups === OPEN_GROUPS ? settingsOf(path).map(describeSetting) : [];
    const text = `### ${code(path)}\n\n${[`Type ${code(type)}.`, ...settings].join(" ")}\n\n${description}`;
    return [{ path, text }, ...(path in groups ? listOptions(groups, path) : [])];
  });
}

export function renderOptions(): string {
  const [open, serve, connect] = [listOptions(OPEN_GROUPS), listOptions(SERVE_GROUPS), listOptions(CONNECT_GROUPS)];
  const withOption = new Set(open.flatMap(({ path }) => settingsOf(path)));
  const others = MEMBER_SETTINGS.filter((setting) => !withOption.has(setting));
  const render = (options: typeof open): string => options.map(({ text }) => text).join("\n\n");
  return fillTemplate("options.md", {
    open: render(open),
    serve: render(serve),
    connect: render(connect),
    others: table(
      ["Variable", "What it sets"],
      others.map(({ name, help }) => [code(variableName(name)), `${help}.`]),
    ),
  });
}
