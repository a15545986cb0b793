/** Decorative line icons on a 20 by 20 grid. */

const circle = (x: number, y: number, r: number) => `M${x - r} ${y}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;

const PATHS = {
  cluster: `${circle(10, 5, 2.2)}${circle(4.5, 14.5, 2.2)}${circle(15.5, 14.5, 2.2)}M8.8 7l-3.2 5.5M11.2 7l3.2 5.5M7 14.5h6`,
  key: `${circle(6.5, 13.5, 3.3)}M9 11l7.5-7.5M14 6l2.5 2.5`,
  folder: "M2.5 4.5h5l2 2h8v9h-15z",
  pulse: "M2 10h3.5l2.5-6 4 12 2.5-6H18",
  lock: "M4.5 9h11v8h-11zM7 9V6.5a3 3 0 0 1 6 0V9",
  hourglass: "M5 3h10M5 17h10M6.5 3v3l7 8v3M13.5 3v3l-7 8v3",
  calendar: "M3 5h14v12H3zM3 9h14M7 3v3M13 3v3",
  machine: `${circle(5, 13.5, 2.6)}${circle(15, 13.5, 2.6)}M5 10.9a5 6.5 0 0 1 10-1M12.8 8.2L15 10.4l2-2.4`,
  queue: "M3 5h14M3 10h14M3 15h8",
  gauge: "M4 15.5a7.5 7.5 0 1 1 12 0M10 11.5l3-4",
  bolt: "M11 2.5L4.5 11H10l-1 6.5L15.5 9H10z",
  clock: `${circle(10, 10, 7.2)}M10 6v4l3 2`,
  search: `${circle(9, 9, 5.5)}M13 13l4 4`,
  chevron: "M8 5.5l4.5 4.5L8 14.5",
  warning: "M10 3l8 14H2zM10 8.5v4M10 14.7v.1",
  theme: "M16.5 12A7 7 0 1 1 8 3.5a6.5 6.5 0 0 0 8.5 8.5z",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 20 20" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
