import { useState } from "preact/hooks";
import { duration, now } from "./time";

export interface Point {
  at: number; // Unix seconds
  value: number | null; // null if unknown
}

interface Props {
  title: string;
  points: readonly Point[];
  show: (value: number) => string;
  /** The top of the scale, if the metric has a limit. */
  limit?: number;
  /** The minimum top of the scale when there is no limit, so that tiny values do not look large. */
  least: number;
}

const [WIDE, HIGH] = [300, 60];

/** Returns SVG paths for the line and the area below it, with gaps for missing values. */
function shape(points: readonly Point[], top: number): { line: string; area: string } {
  const x = (index: number): number => Math.round((index / Math.max(points.length - 1, 1)) * WIDE * 10) / 10;
  const y = (value: number): number => Math.round((HIGH - (value / top) * (HIGH - 2)) * 10) / 10;
  let [line, area] = ["", ""];
  points.forEach(({ value }, index) => {
    if (value === null) return;
    const begins = index === 0 || points[index - 1]!.value === null;
    const ends = index === points.length - 1 || points[index + 1]!.value === null;
    line += `${begins ? "M" : "L"}${x(index)} ${y(value)}`;
    area += `${begins ? `M${x(index)} ${HIGH}` : ""}L${x(index)} ${y(value)}${ends ? `V${HIGH}z` : ""}`;
  });
  return { line, area };
}

/** Renders a small chart of recent values, labeled with the latest value or the one under the pointer. */
export function Chart({ title, points, show, limit, least }: Props) {
  const [pointed, setPointed] = useState<number | null>(null);
  const top = Math.max(limit || least, ...points.map(({ value }) => value ?? 0));
  const { line, area } = shape(points, top);
  const chosen = points[pointed ?? points.length - 1];
  const value = chosen?.value ?? null;
  const text = value === null ? "–" : show(value);
  return (
    <figure class="chart">
      <figcaption>
        <span>{title}</span>
        <strong>{text}</strong>
        <span class="hint">
          {pointed !== null && chosen?.at ? `${duration(now.value - chosen.at)} ago` : limit ? `of ${show(limit)}` : ""}
        </span>
      </figcaption>
      <svg
        viewBox={`0 0 ${WIDE} ${HIGH}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${title}: ${text}`}
        onMouseMove={(event) => {
          const box = event.currentTarget.getBoundingClientRect();
          const index = Math.round(((event.clientX - box.left) / box.width) * (points.length - 1));
          setPointed(Math.min(Math.max(index, 0), points.length - 1));
        }}
        onMouseLeave={() => setPointed(null)}
      >
        <path class="area" d={area} />
        <path class="line" d={line} />
        {pointed !== null && (
          <path class="cross" d={`M${(pointed / Math.max(points.length - 1, 1)) * WIDE} 0V${HIGH}`} />
        )}
      </svg>
    </figure>
  );
}
