/** Prints stored JSON unchanged. */

/** Valid JSON that formatJson() prints as it is, because JSON.parse() would round its 64-bit integers. */
export class JsonText {
  readonly text: string;

  constructor(text: string) {
    // In valid JSON, a line break is only whitespace.
    this.text = text.replaceAll(/[\r\n]/g, " ");
  }
}

/** Like JSON.stringify(), for a value that may contain JsonText. Returns one line, which is empty for undefined. */
export function formatJson(value: unknown): string {
  const texts: string[] = [];
  // Stored data cannot imitate a random placeholder.
  const placeholder = crypto.randomUUID();
  const json = JSON.stringify(value, (_name, member: unknown) =>
    member instanceof JsonText && texts.push(member.text) > 0 ? placeholder : member,
  ) as string | undefined;
  return json?.replaceAll(`"${placeholder}"`, () => texts.shift()!) ?? "";
}
