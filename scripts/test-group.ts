// Runs several test files in one process, each as a suite named after its source. A file is loaded
// only when the previous one has finished, because some start a cluster at their top level.
import { after, describe } from "node:test";

for (const source of process.argv.slice(2)) {
  await new Promise<void>((resolve) => {
    void describe(source, async () => {
      after(() => resolve());
      try {
        await import(new URL(`../${source}`, import.meta.url).href);
      } catch (error) {
        resolve();
        throw error;
      }
    });
  });
}
