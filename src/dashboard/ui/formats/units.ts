/** Formats numbers, sizes and times. */

const counts = new Intl.NumberFormat("en");
const rounded = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const clock = new Intl.DateTimeFormat("en", { timeStyle: "medium", hourCycle: "h23" });
const dateAndClock = new Intl.DateTimeFormat("en", { dateStyle: "medium", timeStyle: "medium", hourCycle: "h23" });

export const formatCount = (count: number) => counts.format(count);
export const formatCompact = (value: number) => compact.format(value);
export const formatRate = (perSecond: number) => `${formatCompact(perSecond)}/s`;
export const plural = (count: number, noun: string) => `${formatCount(count)} ${noun}${count === 1 ? "" : "s"}`;

export function formatBytes(bytes: number): string {
  const unit = Math.min(3, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  const value = bytes / 1024 ** unit;
  return `${value >= 100 ? Math.round(value) : rounded.format(value)} ${["B", "KiB", "MiB", "GiB"][unit]}`;
}

export function formatDuration(ms: number | undefined): string {
  if (ms === undefined) return "–";
  if (ms < 1_000) return `${rounded.format(Number(ms.toFixed(2)))} ms`;
  if (ms < 60_000) return `${Number((ms / 1_000).toFixed(1))} s`;
  const minutes = Math.floor(ms / 60_000);
  if (minutes < 60) return `${Number((ms / 60_000).toFixed(1))} min`;
  const hours = Math.floor(minutes / 60);
  return hours < 48 ? `${hours} h${minutes % 60 === 0 ? "" : ` ${minutes % 60} min`}` : plural(Math.floor(hours / 24), "day");
}

/** Uses the browser's time zone, and omits today's date. */
export function formatTime(time: number | string | undefined): string {
  const date = new Date(time ?? Number.NaN);
  if (Number.isNaN(date.getTime())) return "–";
  return (date.toDateString() === new Date().toDateString() ? clock : dateAndClock).format(date);
}

/** The engine's messages are in lower case, without a final period, and may start with the name of an argument. */
export function toSentence(message: string): string {
  return (
    message
      .replace(/^(?:lines|time|prefix|key): (?=(must|cannot)?)/, (name, verb) => (verb ? `the ${name.replace(":", "")}` : ""))
      .replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase()) + (/[.?!]$/.test(message) ? "" : ".")
  );
}
