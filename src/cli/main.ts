#!/usr/bin/env node
/** The CLI's entry point. The commands are imported dynamically, so that they load after the compile cache is enabled. */
import { enableCompileCache } from "./compile-cache.ts";
import { dispatch } from "./dispatch.ts";

enableCompileCache();
await dispatch(process.argv.slice(2));
