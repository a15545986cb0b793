// Evaluates to the require() of one thread of the executable.
// It finds built-in modules and embedded chunks, and never reads a file.
"use strict";
(() => {
  const { getAsset, getAssetKeys, getRawAsset } = process.getBuiltinModule("node:sea");
  const { compileFunction } = process.getBuiltinModule("node:vm");
  const assets = new Set(getAssetKeys());
  const modules = new Map();
  return function load(id) {
    const name = id.replace(/^\.\//, "");
    const loaded = process.getBuiltinModule(id) ?? modules.get(name)?.exports;
    if (loaded !== undefined) return loaded;
    const run = compileFunction(getAsset(name, "utf8"), ["exports", "require", "module", "__filename", "__dirname"], {
      filename: `d-engine:${name}`,
      cachedData: assets.has(`${name}.cache`) ? new Uint8Array(getRawAsset(`${name}.cache`)) : undefined,
    });
    const module = { exports: {} };
    modules.set(name, module);
    run.call(module.exports, module.exports, load, module, process.execPath, process.execPath);
    return module.exports;
  };
})();
