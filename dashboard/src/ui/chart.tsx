import { useState } from "preact/hooks";
import { formatAge } from "./time";

export interface Point {
  at: number; // Unix seconds
  value: number | null; // null if unknown
}

interface Props {
  title: string;
  points: readonly Point[];
  format: (value: number) => string;
  /** The top of the scale, if the metric has a limit. */
  limit?: number;
  /** The minimum top of the scale when there is no limit, so that tiny values do not look large. */
  minScale: number;
  /** Events to mark with a vertical line, such as deploys. */
  marks?: readonly { at: number; label: string }[];
}

const [WIDTH, HEIGHT] = [300, 60];

/** Returns SVG paths for the line, the area below it and values without a neighbor, with gaps for missing values. */
function buildPaths(points: readonly Point[], top: number): { line: string; area: string; dots: string } {
  const x = (index: number): number => Math.round((index / Math.max(points.length - 1, 1)) * WIDTH * 10) / 10;
  const y = (value: number): number => Math.round((HEIGHT - (value / top) * (HEIGHT - 2)) * 10) / 10;
  let [line, area, dots] = ["", "", ""];
  points.forEach(({ value }, index) => {
    if (value === null) return;
    const startsSegment = index === 0 || points[index - 1]!.value === null;
    const endsSegment = index === points.length - 1 || points[index + 1]!.value === null;
    line += `${startsSegment ? "M" : "L"}${x(index)} ${y(value)}`;
    if (startsSegment && endsSegment) dots += `M${x(index)} ${y(value)}h0`;
    area += `${startsSegment ? `M${x(index)} ${HEIGHT}` : ""}L${x(index)} ${y(value)}${endsSegment ? `V${HEIGHT}z` : ""}`;
  });
  return { line, area, dots };
}

/** Returns the horizontal position of the point whose interval contains the time. */
function markPosition(points: readonly Point[], at: number): number {
  const index = points.filter((point) => point.at <= at).length - 1;
  return (Math.max(index, 0) / Math.max(points.length - 1, 1)) * WIDTH;
}

const timeFormat = new Intl.DateTimeFormat(undefined, { timeStyle: "short", hourCycle: "h23" });
const weekdayFormat = new Intl.DateTimeFormat(undefined, {
  weekday: "short",
  hour: "2-digit",
  minute: "2-digit",
  hourCycle: "h23",
});
const dateFormat = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric" });

function chooseTimeFormat(spanHours: number): Intl.DateTimeFormat {
  if (spanHours > 48) return dateFormat;
  return spanHours > 12 ? weekdayFormat : timeFormat;
}

/** Labels the times of the first and last points. */
function TimeAxis({ points }: Pick<Props, "points">) {
  const start = points[0]?.at ?? 0;
  const end = points.at(-1)?.at ?? 0;
  const format = chooseTimeFormat((end - start) / 3600);
  return (
    <div class="chart-time-axis">
      <span>{start > 0 && format.format(start * 1000)}</span>
      <span>{end > 0 && format.format(end * 1000)}</span>
    </div>
  );
}

/** Renders a small chart of recent values, labeled with the latest value or the one under the pointer. */
export function Chart({ title, points, format, limit, minScale, marks = [] }: Props) {
  const [hovered, setHovered] = useState<number | null>(null);
  const top = Math.max(limit || minScale, ...points.map(({ value }) => value ?? 0));
  const { line, area, dots } = buildPaths(points, top);
  const selected = points[hovered ?? points.length - 1];
  const value = selected?.value ?? null;
  const text = value === null ? "–" : format(value);
  return (
    <figure class="chart">
      <figcaption>
        <span>{title}</span>
        <strong>{text}</strong>
        <span class="hint">
          {hovered !== null && selected?.at ? formatAge(selected.at) : limit ? `of ${format(limit)}` : ""}
        </span>
      </figcaption>
      <div class="chart-value-axis">
        <span>{format(top)}</span>
        <span>0</span>
      </div>
      <svg
        viewBox={`0 0 ${WIDTH} ${HEIGHT}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${title}: ${text}`}
        onMouseMove={(event) => {
          const box = event.currentTarget.getBoundingClientRect();
          const index = Math.round(((event.clientX - box.left) / box.width) * (points.length - 1));
          setHovered(Math.min(Math.max(index, 0), points.length - 1));
        }}
        onMouseLeave={() => setHovered(null)}
      >
        <path class="area" d={area} />
        <path class="grid" d={`M0 2H${WIDTH}M0 ${HEIGHT / 2 + 1}H${WIDTH}`} />
        {marks.map(({ at, label }) => (
          <path key={label} class="mark" d={`M${markPosition(points, at)} 0V${HEIGHT}`}>
            <title>{label}</title>
          </path>
        ))}
        <path class="line" d={line} />
        <path class="dots" d={dots} />
        {hovered !== null && (
          <path class="cross" d={`M${(hovered / Math.max(points.length - 1, 1)) * WIDTH} 0V${HEIGHT}`} />
        )}
      </svg>
      <TimeAxis points={points} />
    </figure>
  );
}
