/**
 * Loads a dependency at its first use. Unlike createRequire(), a plain require() also works in the single executable, and
 * lets the bundler redirect it to a copy in dist/.
 */
const loaders = {
  "cross-spawn": (): unknown => require("cross-spawn"),
  "smol-toml": (): unknown => require("smol-toml"),
  "sonic-boom": (): unknown => require("sonic-boom"),
  yaml: (): unknown => require("yaml"),
};
module.exports = (name: keyof typeof loaders): unknown => loaders[name]();
