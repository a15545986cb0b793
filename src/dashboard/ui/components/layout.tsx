/** The building blocks of every screen. */
import { toChildArray, type ComponentChildren } from "preact";
import { formatCount, formatDuration, formatTime, toSentence } from "../formats/units.ts";
import { hasCode } from "../state/api.ts";
import { refresh, type Query } from "../state/query.ts";
import { linkWith } from "../state/route.ts";
import { serverNowMs } from "../state/session.ts";
import { Icon, type IconName } from "./icon.tsx";
import type { InspectionPage } from "../../../client/inspection.ts";

export type Tone = "neutral" | "good" | "warn" | "bad" | "info";
export type Children = { children?: ComponentChildren };

export function Header({ title, about, children }: Children & { title: ComponentChildren; about: ComponentChildren }) {
  return (
    <header class="header">
      <div>
        <h1>{title}</h1>
        <p class="muted">{about}</p>
      </div>
      <div class="row">{children}</div>
    </header>
  );
}

export function Card({ title, actions, children }: Children & { title?: ComponentChildren; actions?: ComponentChildren }) {
  return (
    <section class="card">
      {title !== undefined && (
        <div class="card-head">
          <h2>{title}</h2>
          <div class="row">{actions}</div>
        </div>
      )}
      {children}
    </section>
  );
}

export const Button = (props: Children & { onClick: () => void }) => <button type="button" {...props} />;
export const LinkButton = (props: Children & { href: string }) => <a class="button" {...props} />;

export const Badge = ({ tone = "neutral", children }: Children & { tone?: Tone }) => (
  <span class={`badge ${tone}`}>{children}</span>
);

export function Notice({ tone, action, children }: Children & { tone: Tone; action?: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : "status"}>
      <Icon name={tone === "info" ? "clock" : "warning"} />
      <div>{children}</div>
      {action}
    </div>
  );
}

export const OutageAdvice = () => (
  <Footnote>
    The cluster serves only while a majority of its voters runs. Start the members that are down. On a member's machine,{" "}
    <code>d-engine doctor --data-dir DIRECTORY</code> names them.
  </Footnote>
);

export function Empty({ icon, title, example, children }: Children & { icon: IconName; title: string; example?: string }) {
  return (
    <div class="empty">
      <Icon name={icon} />
      <strong>{title}</strong>
      <p class="muted">{children}</p>
      {example && <code>{example}</code>}
    </div>
  );
}

/** Shows a placeholder, an error or the data. After a failed poll it shows the error along with the last data. */
export function Loaded<T>({ query: { data, error }, children }: { query: Query<T>; children: (data: T) => ComponentChildren }) {
  // The shell reports a lost connection once for the whole page.
  const showsError = error !== undefined && (data === undefined || !hasCode(error, "UNREACHABLE"));
  const showsData = data !== undefined && !hasCode(error, "PERMISSION_DENIED");
  return (
    <>
      {showsError && (
        <Notice tone="bad" action={<Button onClick={refresh}>Try again</Button>}>
          {toSentence(error.message)} {showsData && "Showing the last known state."}
        </Notice>
      )}
      {showsData && children(data)}
      {data === undefined && error === undefined && (
        <div class="skeleton" role="status" aria-label="Loading">
          <i />
          <i />
          <i />
        </div>
      )}
    </>
  );
}

interface TableProps extends Children {
  label: string;
  /** A column whose name starts with "#" holds numbers. One without a name holds actions. */
  columns: readonly string[];
  /** Replaces a table without rows. */
  empty?: ComponentChildren;
  /** A footnote about the rows that are left out, if any are. */
  more?: ComponentChildren;
}

export function Table({ label, columns, empty, more, children }: TableProps) {
  if (empty && toChildArray(children).length === 0) return <>{empty}</>;
  const header = columns.map((name) => (
    <th scope="col" class={name.startsWith("#") ? "number" : undefined}>
      {name.replace("#", "") || <span class="unseen">Actions</span>}
    </th>
  ));
  return (
    <>
      <div class="scroll" role="group" aria-label={label} tabIndex={0}>
        <table>
          <thead>
            <tr>{header}</tr>
          </thead>
          <tbody>{children}</tbody>
        </table>
      </div>
      {more && <Footnote>{more}</Footnote>}
    </>
  );
}

type TableCardProps<T> = Omit<TableProps, "children"> & {
  query: Query<T>;
  children: (page: T) => ComponentChildren;
};

/** Shows the first page of a listing, and `more` if that page leaves something out. */
export function TableCard<T extends Partial<InspectionPage>>({ query, children, more, ...table }: TableCardProps<T>) {
  const toTable = (page: T) => (
    <Table {...table} more={(page.cursor || page.isIncomplete) && more}>
      {children(page)}
    </Table>
  );
  return (
    <Card>
      <Loaded query={query}>{toTable}</Loaded>
    </Card>
  );
}

/** A cell with a number. A narrow screen, which hides the header, shows `label` instead. */
export const Num = ({ label, ...props }: Children & { label?: string }) => <td class="number" data-label={label} {...props} />;

/** A block of text that the keyboard can scroll. */
export const Pre = ({ label, ...props }: Children & { label: string; class: string }) => (
  <pre role="group" aria-label={label} tabIndex={0} {...props} />
);

export function Tile({
  name,
  value,
  tone,
  children,
}: Children & { name: string; value: ComponentChildren; tone?: Tone | undefined }) {
  return (
    <div class="card tile">
      <dt>{name}</dt>
      <dd class="figure">
        {tone && <i class={`dot ${tone}`} />}
        {value}
      </dd>
      <dd class="muted">{children}</dd>
    </div>
  );
}

export const Footnote = ({ children }: Children) => <p class="footnote muted">{children}</p>;

export function Facts({ facts }: { facts: Readonly<Record<string, ComponentChildren>> }) {
  return (
    <dl class="facts">
      {Object.entries(facts).map(
        ([name, value]) =>
          value !== undefined && (
            <div>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ),
      )}
    </dl>
  );
}

type TabsProps = Record<"label" | "param" | "current", string> & { options: readonly string[]; counts?: Record<string, unknown> };

/** Links that set one parameter of the route. */
export function Tabs({ label, param, options, current, counts }: TabsProps) {
  return (
    <nav class="tabs" aria-label={label}>
      {options.map((option) => (
        <a href={linkWith({ [param]: option, cursor: undefined })} aria-current={option === current}>
          {option} {typeof counts?.[option] === "number" && <span class="count">{formatCount(counts[option])}</span>}
        </a>
      ))}
    </nav>
  );
}

export function Meter({ fraction }: { fraction: number }) {
  return (
    <span class="meter">
      <i style={{ width: `${Math.min(100, 100 * fraction)}%` }} />
    </span>
  );
}

/** Shows "3 min ago" or "in 3 min", or with `isElapsed` only "3 min". */
export function RelativeTime({ time, isElapsed }: { time: number | string | undefined; isElapsed?: boolean }) {
  if (time === undefined) return <>–</>;
  const ageMs = serverNowMs() - new Date(time).getTime();
  const seconds = Math.max(1, Math.round(Math.abs(ageMs) / 1_000));
  const text = formatDuration(1_000 * (seconds < 60 ? seconds : seconds - (seconds % 60)));
  let relative = ageMs < 0 ? `in ${text}` : `${text} ago`;
  if (Math.abs(ageMs) < 1_000) relative = "now";
  return (
    <span class="nowrap" title={formatTime(time)}>
      {isElapsed ? text : relative}
    </span>
  );
}
