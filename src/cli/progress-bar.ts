/** Shows the progress of a long command on a terminal. */
import type { ProcessIo } from "./command.ts";
import { formatSize } from "./output.ts";

const BAR_WIDTH = 30;

/** Runs `work` with a callback that draws a bar on standard error, if that is a terminal. */
export async function withProgressBar<T>(
  label: string,
  io: ProcessIo,
  work: (onProgress: (progress: { readonly doneBytes: number; readonly totalBytes: number }) => void) => Promise<T>,
): Promise<T> {
  let shown: number | undefined;
  try {
    return await work(({ doneBytes, totalBytes }) => {
      const percent = Math.min(100, Math.floor((100 * doneBytes) / Math.max(1, totalBytes)));
      if (io.redrawStderr === undefined || percent === shown) return;
      shown = percent;
      const bar = "#".repeat(Math.floor((BAR_WIDTH * percent) / 100)).padEnd(BAR_WIDTH, "-");
      io.redrawStderr(`${label} [${bar}] ${percent}% of ${formatSize(totalBytes)}`);
    });
  } finally {
    if (shown !== undefined) io.printStderr("");
  }
}
