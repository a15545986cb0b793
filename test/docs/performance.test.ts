import assert from "node:assert/strict";
import { test } from "node:test";
import { Figures, renderPage } from "../../bench/page/performance-page.ts";
import type { Recording } from "../../bench/page/recording.ts";
import { readText } from "../support/paths.ts";

const RECORDING = JSON.parse(readText("docs/performance.json")) as Recording;

test("the performance page and its charts show exactly the recorded results", () => {
  const { markdown, charts } = renderPage(RECORDING);
  const files = [["performance.md", markdown], ...[...charts].map(([name, render]) => [`charts/${name}.svg`, render()])] as const;
  const outdated = files.filter(([file, text]) => readText(`docs/${file}`) !== text).map(([file]) => file);
  assert.deepEqual(outdated, [], "run npm run bench -- page --render");
});

test("each row of the README's measurements is on the performance page, with the better figure in bold", () => {
  const recorded = readText("docs/performance.md").match(/^\|.*/gm)!;
  const rows = readText("README.md").split("## How fast is it?")[1]!.split("\n## ")[0]!.match(/^\|.*/gm)!.slice(2);
  assert.ok(rows.length > 5);
  for (const row of rows) {
    const cells = row
      .split("|")
      .slice(2)
      .map((cell) => cell.trim())
      .filter(Boolean);
    const figures = cells.map((cell) => cell.replaceAll("*", ""));
    assert.ok(
      recorded.some((line) => figures.every((figure) => line.includes(`| ${figure} |`))),
      row,
    );
    const [ours, theirs] = figures.map((figure) => Number(figure.replaceAll(/[^\d.]/g, ""))) as [number, number];
    const isWin = ours > theirs === row.includes("/s");
    assert.deepEqual(
      cells.map((cell) => cell.startsWith("**")),
      [isWin, !isWin],
      row,
    );
  }
});

test("a chart shows a higher throughput as a win, and a higher cost as a loss", () => {
  const figures = new Figures({ ...RECORDING, parts: { part: { work: { ours: [4, 8, 400], theirs: [1, 2, 1] } } } });
  for (const [unit, ratio] of [
    ["/s", "4.0×"],
    ["ms", "0.25×"],
  ] as const) {
    figures.compare("chart", "", [["work", "work", unit]], { ours: "ours" }, { theirs: "theirs" });
    assert.deepEqual(figures.charts.get("chart")!().match(/[\d.]+×/g), [ratio]);
  }
  assert.throws(() => figures.median("work", "others"), /no results of "work" for others/);
});
