/**
 * Lists the warnings and log messages that have a comment. The comment is where the message is logged. It has one line of
 * `@message TEXT` for each wording, with "..." for a part that varies, and then the cause and the remedy.
 */
import path from "node:path";
import { read } from "../declarations.ts";
import { filesUnder, root } from "../prepare.ts";
import { code, fillTemplate, fromDocComment } from "./markdown.ts";

const TAGGED_COMMENT = /\/\*\*\s+\* @message [^]*?\*\//g;
const TAG = /^@message (.*)\n/gm;

export function renderMessages(): string {
  const entries = [...filesUnder(path.join(root, "src"))]
    .filter((file) => file.endsWith(".ts"))
    .flatMap((file) => read(file).match(TAGGED_COMMENT) ?? [])
    .map(fromDocComment)
    .map((text) => {
      const quotes = Array.from(text.matchAll(TAG), ([, quote]) => `**${code(quote!)}**`);
      return `${quotes.join(" or ")}:\n${text.replaceAll(TAG, "")}`;
    });
  return fillTemplate("messages.md", { messages: entries.toSorted((a, b) => a.localeCompare(b, "en")).join("\n\n") });
}
