/**
 * Injects network and disk faults into a program that has no `workerUrl` option, such as the CLI:
 *
 *   node --import 'preload.ts?setup=JSON' PROGRAM      the JSON is a PreloadSetup
 *
 * The engine's threads inherit neither flags nor environment variables, so this module adds itself to each new thread.
 */
import { syncBuiltinESMExports } from "node:module";
import threads, { type WorkerOptions } from "node:worker_threads";
import { installDiskFaults } from "./disk-faults.ts";
import { installPeerRoutes, type PeerRoutes } from "./peer-routes.ts";

export interface PreloadSetup {
  readonly dataDir: string;
  readonly routes: PeerRoutes;
}

const { dataDir, routes } = JSON.parse(new URL(import.meta.url).searchParams.get("setup")!) as PreloadSetup;
installPeerRoutes(routes);
if (!threads.isMainThread) installDiskFaults(dataDir);

threads.Worker = class extends threads.Worker {
  constructor(file: string | URL, options: WorkerOptions = {}) {
    super(file, { ...options, execArgv: ["--import", import.meta.url] });
  }
};
syncBuiltinESMExports();
