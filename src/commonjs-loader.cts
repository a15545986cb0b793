/**
 * Loads the package's ES modules for programs whose own require() cannot, such as Jest. Node's require() never gets here.
 *
 * A second copy of the code in CommonJS would be a third of the package. Instead, the build records the few edits that turn
 * each module into a function (scripts/commonjs.ts). They keep its line numbers.
 */
type Edit = readonly [start: number, end: number, text: string];
type ModuleFunction = (load: (id: string) => object, url: string) => object;

/* oxlint-disable no-restricted-globals -- a test may have mocked what require() returns for these */
const { readFileSync } = process.getBuiltinModule("node:fs");
const { join } = process.getBuiltinModule("node:path");
const { pathToFileURL } = process.getBuiltinModule("node:url");

const edits = JSON.parse(readFileSync(join(__dirname, "commonjs-edits.json"), "utf8")) as Record<string, readonly Edit[]>;
const modules = new Map<string, object>();

function evaluate(id: string): object {
  const file = join(__dirname, id);
  const source = readFileSync(file, "utf8");
  let body = "";
  let offset = 0;
  for (const [start, end, text] of edits[id]!) {
    body += source.slice(offset, start) + text;
    offset = end;
  }
  body += source.slice(offset);
  // oxlint-disable-next-line no-eval -- node:vm would compile it outside the caller's sandbox, with other globals
  const run = (0, eval)(
    `(function (__load, __url) { "use strict"; ${body}\nreturn {};})\n//# sourceURL=${file}`,
  ) as ModuleFunction;
  return run(load, pathToFileURL(file).href);
}

function load(id: string): object {
  if (!Object.hasOwn(edits, id)) return require(id) as object;
  if (!modules.has(id)) modules.set(id, evaluate(id));
  return modules.get(id)!;
}

module.exports = load;
