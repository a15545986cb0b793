/** Passes Yarn's Plug'n'Play resolver on to threads, which otherwise start without the application's loaders. */

const RESOLVER_OPTION = /(?:-r|--require|--(?:experimental-)?loader)[ =](?:"[^"]*\.pnp\.[\w.]+"|[^\s"]*\.pnp\.[\w.]+)/g;

/**
 * Returns the variables for a thread that imports packages. The resolver costs a thread of its own, so the self-contained
 * workers do without it: `preferUnplugged` in package.json keeps them out of Yarn's archives.
 */
export function resolverEnvironment(): Record<string, string> {
  if (process.versions["pnp"] === undefined) return {};
  const flags = process.execArgv.map((flag) => (flag.startsWith("-") ? flag : JSON.stringify(flag)));
  // oxlint-disable-next-line node/no-process-env -- Yarn installs its resolver through this variable
  const options = [process.env["NODE_OPTIONS"] ?? "", ...flags].join(" ").match(RESOLVER_OPTION) ?? [];
  return { NODE_OPTIONS: options.join(" ") };
}
