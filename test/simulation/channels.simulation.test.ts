/** @guarantee channels */
/** Channels under faults, and the mutants that their checks must detect. */
import { SCENARIOS } from "./channel-scenarios.ts";
import { testMutants, testScenarios } from "./scenario-tests.ts";

const HUB = "features/channels/node/channel-hub.ts";
const STREAM = "features/channels/node/peer-stream.ts";
const SUBSCRIPTION = "features/channels/client/channel-subscription.ts";
const SILENT = /silent loss/;

testScenarios(SCENARIOS);

testMutants("test/simulation/channel-scenarios.ts", [
  [
    "a probe reveals no loss",
    "messages arrive",
    SILENT,
    [STREAM, "frame.offset > end.received ||", "(frame.offset > end.received && frame.payload.length > 0) ||"],
  ],
  [
    "a duplicate frame is parsed",
    "messages arrive",
    /twice|out of order|corrupted/,
    [STREAM, "frame.offset === end.received &&", ""],
  ],
  ["silence resets nothing", "the last messages", SILENT, [STREAM, ">= CHANNEL_SILENT_TICKS_MAX", "< 0"]],
  ["a reset is no gap", "the last messages", SILENT, [HUB, "this.#addGaps(peer.confirmedId);", ""]],
  ["an idle stream resets", "messages arrive", /without a fault/, [STREAM, "    this.#silentTicks = 0;\n", ""]],
  ["a late confirmation is no gap", "a subscription that", SILENT, [HUB, "&& !this.#starting.has(subscription)", "&& false"]],
  ["a removal is no gap", "a member that joins", SILENT, [HUB, "this.#addGaps(this.#lastSubscriptionId);", ""]],
  [
    "a failover is no gap",
    "a client that is",
    SILENT,
    [SUBSCRIPTION, "this.#subscribe(false).then(() => GAP)", "this.#subscribe(false).then(() => [])"],
  ],
  ["an overtaken batch is delivered", "a client that moves", /out of order/, [HUB, "publisher !== 0 &&", "false &&"]],
  [
    "a new subscription gets older messages",
    "a client that moves",
    /twice|out of order/,
    [HUB, "if (subscription.id > lastId) continue;", ""],
  ],
  [
    "an overflow is no gap",
    "a slow subscriber",
    SILENT,
    ["features/channels/node/backlogs.ts", "    this.addGap(backlog);\n", ""],
  ],
  ["a peer's backlog has no limit", "a slow subscriber", /unbounded/, [STREAM, "> maxUnsentBytes", "< 0"]],
  [
    "peers have no window",
    "a flood",
    /cost an election/,
    [STREAM, "FlowWindow(FLOW_WINDOW_BYTES_MIN,", "FlowWindow(CHANNEL_WINDOW_BYTES_MAX,"],
  ],
  ["a remote subscriber has no window", "a flood", /cost a lease/, [SUBSCRIPTION, "scope.host.isRemote === true", "false"]],
  [
    "a remote publisher has no window",
    "a flood",
    /cost a lease/,
    ["features/channels/client/publisher.ts", "scope.host.isRemote === true", "false"],
  ],
]);
