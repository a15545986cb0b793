/** The controls for time, and for the inputs of a run. */
import { useState } from "preact/hooks";
import { RUN_MS_MAX, SEED_MAX } from "../limits.ts";
import { formatTime, type Player } from "./player.ts";

export function Toolbar({ player }: { player: Player }) {
  const { seed, size } = player.link.run;
  const isPlaying = player.isPlaying && player.isLive;
  const [draggedMs, setDraggedMs] = useState<number>();
  const [typedSeed, setTypedSeed] = useState<string>();
  const time = formatTime(draggedMs ?? player.frame?.timeMs ?? 0);
  return (
    <div class="toolbar">
      <div class="timeline">
        <button class="primary" disabled={!player.isLive} onClick={() => player.setPlayback({ isPlaying: !isPlaying })}>
          {isPlaying ? "Pause" : "Play"}
        </button>
        <button onClick={() => player.seek(0)}>Rewind</button>
        <input
          type="range"
          aria-label="Virtual time"
          aria-valuetext={time}
          max={Math.min(RUN_MS_MAX, 60_000 * (1 + Math.floor(player.targetMs / 60_000)))}
          step={100}
          value={draggedMs ?? player.targetMs}
          onInput={({ currentTarget }) => setDraggedMs(currentTarget.valueAsNumber)}
          onPointerUp={() => setTimeout(() => setDraggedMs(undefined))}
          onChange={({ currentTarget }) => {
            player.seek(currentTarget.valueAsNumber);
            setDraggedMs(undefined);
          }}
        />
        <span role="timer">{time}</span>
      </div>
      <Choice
        label="Speed"
        unit="×"
        options={[0.1, 0.3, 1, 3, 10]}
        value={player.speed}
        onPick={(speed) => player.setPlayback({ speed })}
      />
      <Choice label="Nodes" options={[3, 5]} value={size} onPick={(picked) => player.configure({ size: picked })} />
      <label>
        Seed
        <input
          type="number"
          required
          min={0}
          max={SEED_MAX}
          value={typedSeed ?? seed}
          onInput={({ currentTarget }) => setTypedSeed(currentTarget.value)}
          onChange={({ currentTarget }) => {
            if (!currentTarget.reportValidity()) return;
            player.configure({ seed: currentTarget.valueAsNumber });
            setTypedSeed(undefined);
          }}
        />
      </label>
      <button disabled={!player.isLive} onClick={() => void player.share()}>
        Copy link
      </button>
    </div>
  );
}

function Choice(props: { label: string; unit?: string; options: number[]; value: number; onPick(value: number): void }) {
  return (
    <div role="group" aria-label={props.label}>
      {props.label}
      <span class="choice">
        {props.options.map((option) => (
          <button aria-pressed={option === props.value} onClick={() => option === props.value || props.onPick(option)}>
            {option}
            {props.unit}
          </button>
        ))}
      </span>
    </div>
  );
}

export function FaultsPanel({ player }: { player: Player }) {
  const { faults } = player.link.run;
  return (
    <section class="faults">
      <header>
        <h2>Your faults</h2>
        <span>
          Trace hash <code data-testid="trace">{player.frame?.traceHash ?? "–"}</code>
        </span>
      </header>
      <p>
        {faults.length === 0 &&
          "Crash a node or cut a link. Each fault is recorded in the URL, and replays at the same virtual time."}
        {faults.map((fault) => {
          const label = `${[fault.kind, ...fault.names].join(" ")} at ${formatTime(fault.atMs)}`;
          return (
            <button aria-label={`Remove ${label}`} onClick={() => player.removeFault(fault)}>
              {label} ×
            </button>
          );
        })}
      </p>
    </section>
  );
}
