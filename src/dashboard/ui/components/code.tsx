/** Shows values and the differences between them. Stored data only ever becomes text nodes. */
import { structuredPatch } from "diff";
import type { ComponentChildren } from "preact";
import type { Base64 } from "../../protocol.ts";
import { fromBase64, withoutStackedMarks } from "../formats/bytes.ts";
import { renderValue, type Format } from "../formats/values.ts";
import { SHOWN_LENGTH_MAX } from "../limits.ts";
import { useQuery } from "../state/query.ts";
import { Footnote, Loaded, Pre } from "./layout.tsx";

/** Lines and characters of a value that are shown. */
const SHOWN_LINES_MAX = 5_000;
/** Longer text is not highlighted, which takes an element per token. */
const HIGHLIGHT_LENGTH_MAX = 60_000;
/** Changed lines beyond which no diff is computed, because that takes quadratic time. */
const DIFF_EDITS_MAX = 2_000;
/** Unchanged lines around each change in a diff. */
const DIFF_CONTEXT_LINES = 4;
/** A line of indented JSON or of YAML: its indentation, the name of a member, if any, and the value. */
const LINE = /^([ -]*)(?:("[^"]*"|[^\s"]+)(:(?: |$)))?(.*)$/s;

function highlight(text: string): ComponentChildren {
  return text
    .trimEnd()
    .split("\n")
    .map((line) => {
      const [, indent, name, colon, value = ""] = LINE.exec(line)!;
      const kind = /^(?:-?[\d.]+|true|false|null),?$/.test(value) ? "literal" : /^[[\]{},]*$|^#/.test(value) ? "muted" : "string";
      return [indent, name && <span class="name">{name}</span>, colon, <span class={kind}>{value}</span>, "\n"];
    });
}

export function Value({ value, format }: { value: Base64; format: Format }) {
  const rendered = useQuery([value, format], async () => {
    const text = withoutStackedMarks(await renderValue(fromBase64(value), format));
    const shown = text.slice(0, SHOWN_LENGTH_MAX).split("\n", SHOWN_LINES_MAX).join("\n");
    const isPlain = format === "Text" || format === "Hex" || text.length > HIGHLIGHT_LENGTH_MAX;
    return (
      <>
        <Pre class={format === "Hex" ? "code" : "code wrap"} label="Value">
          {isPlain ? shown || <span class="muted">(empty)</span> : highlight(shown)}
        </Pre>
        {text.length > shown.length && <Footnote>Only the start is shown. Download the value to see all of it.</Footnote>}
      </>
    );
  });
  return <Loaded query={rendered}>{(content) => content}</Loaded>;
}

async function renderLines(value: Base64): Promise<string> {
  const bytes = fromBase64(value);
  const text = await renderValue(bytes).catch(() => renderValue(bytes, "Hex"));
  return text === "" || text.endsWith("\n") ? text : `${text}\n`;
}

export function Diff({ before = "", after = "" }: { before: Base64 | undefined; after: Base64 | undefined }) {
  const rendered = useQuery([before, after], async () => {
    const options = { context: DIFF_CONTEXT_LINES, maxEditLength: DIFF_EDITS_MAX };
    const patch = structuredPatch("", "", await renderLines(before), await renderLines(after), "", "", options);
    const lines = patch?.hunks.flatMap((hunk) => (hunk.oldStart > 1 ? [" ⋯", ...hunk.lines] : hunk.lines));
    if (lines === undefined || lines.join("").length > SHOWN_LENGTH_MAX)
      return <Footnote>The difference is too large to show.</Footnote>;
    if (lines.length === 0)
      return <Footnote>{before === after ? "The value is the same." : "Only the formatting differs."}</Footnote>;
    return (
      <Pre class="code wrap diff" label="Difference">
        {lines.map((line) => {
          const Line = line.startsWith("+") ? "ins" : line.startsWith("-") ? "del" : "span";
          return <Line>{`${line[0]} ${withoutStackedMarks(line.slice(1))}`}</Line>;
        })}
      </Pre>
    );
  });
  return <Loaded query={rendered}>{(content) => content}</Loaded>;
}
