/** Channels on a node. They never use the log. */
import type { NodeFeature } from "../../../node/feature-hooks.ts";
import { ChannelHub } from "./channel-hub.ts";

export const CHANNEL_NODE: NodeFeature = { createService: (context) => new ChannelHub(context) };
