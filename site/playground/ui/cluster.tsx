/** The picture of the cluster, and each node's log and controls. */
import { ENTRIES_MAX, LATENCY_MS } from "../limits.ts";
import { NODE_NAMES, linkOf, type FaultKind, type Frame, type Message, type NodeView } from "../protocol.ts";
import type { Player } from "./player.ts";

const LEGEND = { heartbeat: "Heartbeat", entries: "Log entries", vote: "Vote", other: "Request", "heartbeat reply": "Reply" };

/** Returns a node's position on an ellipse, in percent, so that the picture scales but its text does not. */
function positionOf(name: string, size: number): { x: number; y: number } {
  const angle = (2 * Math.PI * NODE_NAMES.indexOf(name)) / size;
  return { x: 50 + 36 * Math.sin(angle), y: 16 + (68 * (1 - Math.cos(angle))) / (1 + Math.cos(Math.PI / size)) };
}

function along(from: string, to: string, fraction: number, size: number): { left: string; top: string } {
  const [a, b] = [positionOf(from, size), positionOf(to, size)];
  return { left: `${a.x + (b.x - a.x) * fraction}%`, top: `${a.y + (b.y - a.y) * fraction}%` };
}

const namesOf = (player: Player): readonly string[] => NODE_NAMES.slice(0, player.link.run.size);

/** Returns whether some running node can reach a majority, including itself. */
function hasQuorum({ nodes, cutLinks }: Frame): boolean {
  const running = nodes.filter(({ status }) => !["down", "paused", "joining"].includes(status));
  return running.some((a) => running.filter((b) => !cutLinks.includes(linkOf(a.name, b.name))).length > nodes.length / 2);
}

export function ClusterPanel({ player }: { player: Player }) {
  const { frame, isLive } = player;
  const names = namesOf(player);
  const size = names.length;
  const links = names.flatMap((a, index) =>
    names.slice(index + 1).map((b) => ({ a, b, isCut: frame?.cutLinks.includes(linkOf(a, b)) === true })),
  );
  return (
    <section>
      <header>
        <h2>Cluster</h2>
        {frame !== undefined && !hasQuorum(frame) && <strong class="bad">No quorum</strong>}
        <button disabled={!isLive} onClick={() => player.inject("heal")}>
          Heal network
        </button>
      </header>
      <div class="picture">
        <svg aria-hidden="true">
          {links.map(({ a, b, isCut }) => {
            const [from, to] = [along(a, b, 0, size), along(a, b, 1, size)];
            return <line class={isCut ? "cut" : ""} x1={from.left} y1={from.top} x2={to.left} y2={to.top} />;
          })}
        </svg>
        {links.map(({ a, b, isCut }) => {
          const label = `${isCut ? "Reconnect" : "Cut"} ${linkOf(a, b)}`;
          return (
            <button
              class={isCut ? "bad" : ""}
              style={along(a, b, 0.5, size)}
              title={label}
              aria-label={label}
              disabled={!isLive}
              onClick={() => player.inject(isCut ? "reconnect" : "cut", a, b)}
            >
              <svg viewBox="0 0 16 16" aria-hidden="true">
                <path d={isCut ? "M4 4l8 8m0-8l-8 8" : "M14 3L5.500 10.300a2 2 0 1 0 .1 .1M14 13L5.500 5.700a2 2 0 1 1 .1-.1"} />
              </svg>
            </button>
          );
        })}
        {frame?.messages.map((message) => (
          <MessageDot message={message} frame={frame} size={size} />
        ))}
        {names.map((name, index) => {
          const node = frame?.nodes[index];
          return (
            <div class={`node ${node?.status ?? ""}`} style={along(name, name, 0, size)} data-testid={name}>
              <strong>{name}</strong>
              <span>{node?.status ?? "waiting"}</span>
              {node !== undefined && node.term > 0 && <small>term {node.term}</small>}
            </div>
          );
        })}
      </div>
      <footer>
        {Object.entries(LEGEND).map(([kind, label]) => (
          <span>
            <i class={`message ${kind}`} />
            {label}
          </span>
        ))}
        <span>Latency {LATENCY_MS} ms</span>
      </footer>
    </section>
  );
}

function MessageDot({ message, frame, size }: { message: Message; frame: Frame; size: number }) {
  const { from, to, kind, isReply, sentAtMs } = message;
  const progress = (frame.timeMs - sentAtMs) / LATENCY_MS;
  if (progress > 0.5 && frame.cutLinks.includes(linkOf(from, to))) return null;
  return <i class={`message ${kind} ${isReply ? "reply" : ""}`} style={along(from, to, 0.1 + 0.8 * progress, size)} />;
}

export function NodesPanel({ player }: { player: Player }) {
  const nodes = player.frame?.nodes ?? [];
  const lastIndex = Math.max(ENTRIES_MAX, ...nodes.map((node) => node.lastIndex));
  const firstIndex = lastIndex - ENTRIES_MAX + 1;
  return (
    <section>
      <header>
        <h2>Raft logs</h2>
        <span>
          Entries {firstIndex} to {lastIndex}
        </span>
      </header>
      {namesOf(player).map((name, index) => {
        const node = nodes[index];
        const action = (kind: FaultKind, label: string, isPossible = true) => (
          <button
            aria-label={`${label} ${name}`}
            disabled={!player.isLive || !isPossible}
            onClick={() => player.inject(kind, name)}
          >
            {label}
          </button>
        );
        return (
          <div class="member">
            <strong>{name}</strong>
            <Log node={node} firstIndex={firstIndex} />
            <div class="actions">
              {node?.status === "down" ? action("restart", "Restart") : action("crash", "Crash")}
              {node?.status === "paused" ? action("resume", "Resume") : action("pause", "Pause", node?.status !== "down")}
              {action("wipe", "Wipe disk")}
            </div>
          </div>
        );
      })}
      <footer>
        <span>
          <i class="entry term-2 committed" />
          Committed
        </span>
        <span>
          <i class="entry term-2" />
          Not known to be committed
        </span>
        <span>Number and color show the term</span>
      </footer>
    </section>
  );
}

function Log({ node, firstIndex }: { node: NodeView | undefined; firstIndex: number }) {
  if (node?.status === "down") return <p>Powered off, disk intact</p>;
  if (node?.status === "joining") return <p>Waiting for a majority to admit it</p>;
  const { lastIndex = 0, commitIndex = 0, logTerms = [] } = node ?? {};
  if (lastIndex > 0 && lastIndex < firstIndex) return <p>Behind, at entry {lastIndex}</p>;
  return (
    <div class="entries" role="img" aria-label={`Last index ${lastIndex}, commit index ${commitIndex}`}>
      {Array.from({ length: ENTRIES_MAX }, (_, offset) => {
        const index = firstIndex + offset;
        const term = logTerms[logTerms.length - 1 - (lastIndex - index)];
        if (term === undefined) return <i />;
        return (
          <i class={`entry term-${term % 3} ${index <= commitIndex ? "committed" : ""}`} title={`Entry ${index}`}>
            {term}
          </i>
        );
      })}
    </div>
  );
}
