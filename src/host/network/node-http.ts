/** Node's HTTP module. An `import` of it would evaluate its lazy `WebSocket` export, which loads all of fetch(). */
import type * as http from "node:http";

export const nodeHttp: typeof http = process.getBuiltinModule("node:http");
