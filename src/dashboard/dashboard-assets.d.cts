/**
 * The page's files by name, gzipped and in Base64. scripts/bundle.ts generates them as a module, because every bundler and
 * file tracer follows an import.
 */
declare const assets: Readonly<Record<string, string>>;
export = assets;
