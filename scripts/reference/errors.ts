/** Renders the error codes from the doc comments of `ErrorDetails`. */
import { code, fillTemplate } from "./markdown.ts";
import { readProperties } from "./properties.ts";

export function renderErrors(): string {
  const sections = readProperties("ErrorDetails").map(({ name, type, description }) => {
    for (const part of ["`mayHaveApplied`", "What to do:"])
      if (!description.includes(part)) throw new Error(`the doc comment of the error code ${name} lacks "${part}"`);
    const details = type.startsWith("{") ? type : "{}";
    return `## ${name}\n\n${code(`details: ${details}`)}\n\n${description.replace("What to do:", "**$&**")}`;
  });
  return fillTemplate("errors.md", { codes: sections.join("\n\n") });
}
