import { setDefaultBackendFactory } from "bullmq";
import { Engine } from "d-engine";
import { createBackendFactory } from "d-engine/bullmq";
import { createKeyvStore } from "d-engine/keyv";
import { DEngineModule } from "d-engine/nestjs";
import { createThrottlerStorage } from "d-engine/nestjs-throttler";
import { createAdapter } from "d-engine/socket.io";

const opening = Engine.open({ handleSignals: true });
setDefaultBackendFactory(createBackendFactory(opening));

export const stores = {
  /** Leaves the engine open, so that a test can start several applications. */
  module: DEngineModule.forRoot({ client: opening }),
  queues: { connection: {} },
  cache: async () => createKeyvStore(await opening),
  throttler: async () => createThrottlerStorage(await opening),
  sockets: async () => createAdapter(await opening),
  isReady: async () => (await opening).health().ready,
};
