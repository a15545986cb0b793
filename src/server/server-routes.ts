/**
 * Associates each server with its plain HTTP routes, which the metrics listeners also serve. This is
 * separate from serve.ts so that the package's declarations do not include the server's internals.
 */
import type { Routes } from "./http/routes.ts";

const routesByServer = new WeakMap<object, Routes>();

export function setServerRoutes(server: object, routes: Routes): void {
  routesByServer.set(server, routes);
}

/** Returns the routes of a server created by this copy of the package. */
export function getServerRoutes(server: object): Routes {
  return routesByServer.get(server)!;
}
