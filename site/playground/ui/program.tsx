/** The program's editor and its output. */
import { useLayoutEffect, useMemo, useRef } from "preact/hooks";
import { createEditor, type PrismEditor } from "prism-code-editor";
import { defaultKeymap, editHistory, editorCommands, setIgnoreTab } from "prism-code-editor/commands";
import "prism-code-editor/languages/clike";
import "prism-code-editor/prism/languages/javascript";
import { formatTime, type Player } from "./player.ts";

// Tab moves the focus, so that the editor is not a keyboard trap.
setIgnoreTab(true);

const API = {
  "cluster.onStart(({ engine, log, sleep }) => …)":
    "Runs on every node, and again when a node restarts. Its sleep() pauses and dies with the node.",
  'cluster.engine("n1"), cluster.leader()': "A node's engine, and the name of the latest leader.",
  "cluster.crash(name), restart, pause, resume, wipe": "Node faults. A wiped node restarts, and rejoins as a new member.",
  "cluster.cut(a, b), reconnect(a, b), isolate(name), heal()": "Network faults.",
  "sleep(ms), log(…), Date, Math.random()":
    "Time is virtual and random numbers are seeded. Other sources of either, such as crypto, are not reproducible.",
};

export function ProgramPanel({ player }: { player: Player }) {
  const { program } = player.link.run;
  const container = useRef<HTMLDivElement>(null);
  const editor = useRef<PrismEditor>(null);
  const run = (): boolean => {
    player.runProgram(editor.current!.value);
    document.querySelector("#playground .toolbar")!.scrollIntoView({ block: "nearest" });
    return true;
  };
  useLayoutEffect(() => {
    editor.current ??= createEditor(
      container.current,
      { language: "javascript", value: program, wordWrap: true },
      editorCommands({ ...defaultKeymap, "Mod+Enter": run }),
      editHistory(),
    );
    editor.current.textarea.ariaLabel = "Program";
    if (editor.current.value !== program) editor.current.setOptions({ value: program });
  }, [program]);
  return (
    <section>
      <header>
        <h2>Program</h2>
        <span>Ctrl or ⌘ + Enter</span>
        <button class="primary" onClick={run}>
          Run
        </button>
      </header>
      <div ref={container} />
      <details>
        <summary>What a program can use</summary>
        <dl>
          {Object.entries(API).map(([code, text]) => (
            <>
              <dt>
                <code>{code}</code>
              </dt>
              <dd>{text}</dd>
            </>
          ))}
        </dl>
        <a href="../reference/client/">API reference</a>
      </details>
    </section>
  );
}

export function OutputPanel({ player }: { player: Player }) {
  const { lines, link } = player;
  const output = useRef<HTMLDivElement>(null);
  // Measured before the new lines render: follow the output unless the visitor has scrolled up.
  const isAtEnd = useMemo(() => {
    const { scrollHeight = 0, scrollTop = 0, clientHeight = 0 } = output.current ?? {};
    return scrollHeight - scrollTop - clientHeight < 20;
  }, [lines]);
  useLayoutEffect(() => {
    if (isAtEnd) output.current!.scrollTop = output.current!.scrollHeight;
  }, [lines]);
  const rows = useMemo(
    () =>
      lines.map((line) => (
        <p key={line} class={line.source}>
          <span>{formatTime(line.atMs)}</span> <b>{line.source}</b> <samp>{line.text}</samp>
        </p>
      )),
    [lines],
  );
  const isPrepared = link.run.program === link.scenario.program && link.run.faults.length === 0;
  return (
    <section class="story">
      <header>
        <h2>{isPrepared ? "What to look for" : "Output"}</h2>
      </header>
      {isPrepared && (
        <ol>
          {link.scenario.steps.map((step) => (
            <li>{step}</li>
          ))}
        </ol>
      )}
      <div ref={output} role="log" aria-label="Output" tabIndex={0}>
        {rows}
      </div>
    </section>
  );
}
