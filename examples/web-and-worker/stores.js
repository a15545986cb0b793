// The only file that knows about d-engine. Every process imports it.
import { setDefaultBackendFactory } from "bullmq";
import { Engine } from "d-engine";
import { createBackendFactory } from "d-engine/bullmq";
import { createKeyvStore } from "d-engine/keyv";
import { Keyv } from "keyv";

const opening = Engine.open({ handleSignals: true });
setDefaultBackendFactory(createBackendFactory(opening));

// BullMQ requires this option. d-engine ignores its address.
export const connection = {};

export const openCache = async () =>
  new Keyv({ store: createKeyvStore(await opening) });
