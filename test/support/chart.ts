/** Renders the charts of the documentation as SVG files, which Git hosts and the site both display. */
import { plot, type PlotOptions } from "@observablehq/plot";
import { parseHTML } from "linkedom";

/** Distinguishable with the common kinds of color blindness (Okabe and Ito). */
export const COLORS = ["#0072b2", "#e69f00", "#009e73", "#cc79a7"] as const;
/** The width of the site's column. */
const WIDTH = 720;

interface SvgElement {
  readonly outerHTML: string;
  setAttribute(name: string, value: string): void;
}

/** `options` must not ask for a title or a legend, which Plot renders as HTML. */
export function renderChart(description: string, options: PlotOptions): string {
  const { document } = parseHTML("<html></html>") as unknown as { readonly document: never };
  const svg = plot({ width: WIDTH, ariaLabel: description, document, ...options }) as unknown as SvgElement;
  svg.setAttribute("xmlns", "http://www.w3.org/2000/svg");
  svg.setAttribute("style", "background: white; color: #24292f; font-size: 13px");
  svg.setAttribute("role", "img");
  return `${svg.outerHTML.replaceAll(/(?<=\d\.\d\d)\d{3,}/g, "")}\n`;
}
