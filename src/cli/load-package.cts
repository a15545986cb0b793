/** Loads a dependency at its first use. Unlike createRequire(), a plain require() also works in the single executable. */
module.exports = (name: string): unknown => require(name);
