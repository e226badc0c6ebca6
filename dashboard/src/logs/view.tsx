/** A virtualized log view. It renders only the visible lines and keeps the reading position stable. */
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { Icon } from "../ui/icon";
import type { Line } from "./frames";
import { CLASSES } from "./levels";
import { parts } from "./search";

const ROW = 20; // px; must match --logs-row in logs.css
const NEAR = 6 * ROW; // px; scrolling down to within this distance of the end resumes following
const SPARE = 600; // px rendered above and below the viewport

export interface Writer {
  text: string; // the name used in downloads
  name: ComponentChildren;
  title: string;
  hue: number;
}

interface Props {
  lines: readonly Line[];
  wanted: RegExp | null;
  times: boolean;
  wrap: boolean;
  /** Looks up the source of a line. Null if all lines come from one task. */
  writer: ((task: string) => Writer) | null;
  /** The length of the longest source name, in characters. */
  names: number;
  /** The line to jump to. Each new object triggers a jump, even to the same line. */
  goal: { line: Line } | null;
  /** Called when the user selects a field of a JSON line. */
  sift: (field: string) => void;
}

const two = (number: number): string => String(number).padStart(2, "0");

/** Formats a timestamp as local time of day with milliseconds. */
export function clock(at: string): string {
  const date = new Date(at);
  const parts = [date.getHours(), date.getMinutes(), date.getSeconds()].map(two);
  return `${parts.join(":")}.${String(date.getMilliseconds()).padStart(3, "0")}`;
}

/** Returns each line's top offset in pixels, followed by the total height. */
function places(lines: readonly Line[], columns: number, measured: ReadonlyMap<Line, number>): Float64Array {
  const found = new Float64Array(lines.length + 1);
  lines.forEach((line, index) => {
    const rows = columns ? Math.max(1, Math.ceil(line.cells / columns)) : 1;
    found[index + 1] = found[index]! + (line.odd ? (measured.get(line) ?? rows * ROW) : rows * ROW);
  });
  return found;
}

/** Returns the index of the last line that starts at or above the offset `place`. */
function at(places: Float64Array, place: number): number {
  let [low, high] = [0, Math.max(places.length - 2, 0)];
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    if (places[middle]! <= place) low = middle;
    else high = middle - 1;
  }
  return low;
}

export function View({ lines, wanted, times, wrap, writer, names, goal, sift }: Props) {
  const box = useRef<HTMLDivElement>(null);
  const probe = useRef<HTMLSpanElement>(null);
  const [size, setSize] = useState({ height: 600, columns: 80 });
  const [top, setTop] = useState(0);
  const [away, setAway] = useState(false); // whether the view is scrolled away from the end
  const [measured, setMeasured] = useState<ReadonlyMap<Line, number>>(new Map());
  const anchor = useRef<{ line: Line; offset: number } | null>(null); // the top line, while scrolled away
  const before = useRef(0); // previous scroll offset; scrolling up by any amount stops following
  const columns = wrap ? size.columns : 0;
  const starts = useMemo(() => places(lines, columns, measured), [lines, columns, measured]);
  const whole = starts[lines.length]!;

  useEffect(() => {
    const look = (): void => {
      const cell = probe.current!.parentElement!.clientWidth;
      const letter = probe.current!.getBoundingClientRect().width / 100;
      const columns = Math.max(10, Math.floor(cell / letter + 0.01));
      setSize({ height: box.current!.clientHeight, columns });
      setMeasured(new Map());
    };
    const observer = new ResizeObserver(look);
    observer.observe(box.current!);
    observer.observe(probe.current!.parentElement!);
    return () => observer.disconnect();
  }, []);

  const scrolled = (): void => {
    const { scrollTop, scrollHeight, clientHeight } = box.current!;
    const end = scrollTop >= before.current && scrollHeight - scrollTop - clientHeight < NEAR;
    before.current = scrollTop;
    const first = at(starts, scrollTop);
    const line = lines[first];
    anchor.current = end || !line ? null : { line, offset: scrollTop - starts[first]! };
    setAway(!end);
    setTop(scrollTop);
  };

  const goTo = (line: Line): void => {
    anchor.current = { line, offset: -size.height / 3 };
    box.current!.scrollTop = starts[lines.indexOf(line)]! - size.height / 3;
    scrolled();
  };

  useEffect(() => {
    if (goal && lines.includes(goal.line)) goTo(goal.line);
  }, [goal]);

  // When lines are added or dropped, or the width changes, keep the view on the anchor line or at the end.
  useLayoutEffect(() => {
    const held = anchor.current;
    let place = whole;
    if (held) {
      const index = lines.indexOf(held.line);
      const near = index < 0 ? lines.findIndex((line) => line.at >= held.line.at) : index;
      place = starts[Math.max(near, 0)]! + held.offset;
    }
    if (Math.abs(box.current!.scrollTop - place) >= 1) box.current!.scrollTop = place;
    before.current = box.current!.scrollTop;
    setTop(before.current);
  }, [starts, size]);

  const from = anchor.current || away ? top : Math.max(0, whole - size.height);
  const first = at(starts, from - SPARE);
  const last = Math.min(lines.length, at(starts, from + size.height + SPARE) + 1);
  const drawn = lines.slice(first, last);

  // Measure lines in scripts whose width only the browser can determine.
  useLayoutEffect(() => {
    if (!columns) return;
    const found = new Map<Line, number>();
    drawn.forEach((line, index) => {
      if (!line.odd || measured.has(line)) return;
      const text = box.current!.querySelector(`[data-line="${first + index}"] > :last-child`);
      if (text) found.set(line, Math.max(ROW, Math.round(text.getBoundingClientRect().height / ROW) * ROW));
    });
    if (found.size) setMeasured((old) => new Map([...old, ...found]));
  });

  return (
    <div class="logs-frame" style={{ "--logs-name": `${Math.min(names, 18)}ch` }}>
      <div
        ref={box}
        class={`logs-lines ${wrap ? "wrap" : ""}`}
        role="region"
        aria-label="Log"
        tabIndex={0}
        onScroll={scrolled}
        onClick={({ target }) => {
          const field = target instanceof Element && target.closest(".field")?.textContent;
          if (field && getSelection()?.isCollapsed) sift(field);
        }}
      >
        <div class="logs-line logs-probe" aria-hidden="true">
          {times && <time>00:00:00.000</time>}
          {writer && <span class="logs-task" />}
          <span class="logs-text">
            <span ref={probe}>{"0".repeat(100)}</span>
          </span>
        </div>
        <div style={{ height: `${starts[first]}px` }} />
        {drawn.map((line, index) => (
          <Row
            key={first + index}
            line={line}
            number={first + index}
            height={starts[first + index + 1]! - starts[first + index]!}
            wanted={wanted}
            times={times}
            writer={writer?.(line.task) ?? null}
            here={line === goal?.line}
          />
        ))}
        <div style={{ height: `${whole - starts[last]!}px` }} />
      </div>
      {away && (
        <button
          class="logs-end"
          onClick={() => {
            anchor.current = null;
            box.current!.scrollTop = whole;
            box.current!.focus();
          }}
        >
          <Icon name="down" size={16} /> To the end
        </button>
      )}
    </div>
  );
}

interface RowProps {
  line: Line;
  number: number;
  height: number;
  wanted: RegExp | null;
  times: boolean;
  writer: Writer | null;
  here: boolean;
}

function Row({ line, number, height, wanted, times, writer, here }: RowProps) {
  return (
    <div
      class={`logs-line ${line.error ? "stderr" : ""} ${CLASSES[line.level]} ${here ? "here" : ""}`}
      data-line={number}
      style={{ height: `${height}px` }}
    >
      {times && <time title={line.at}>{clock(line.at)} </time>}
      {writer && (
        <span class={`logs-task hue-${writer.hue}`} title={writer.title}>
          {writer.name}
        </span>
      )}
      <span class="logs-text" title={line.json ?? (line.error ? "Written to standard error" : undefined)}>
        {parts(line, wanted).map(({ text, look, hit }, index) =>
          hit ? (
            <mark key={index}>{text}</mark>
          ) : (
            <span key={index} class={look}>
              {text}
            </span>
          ),
        )}
      </span>
    </div>
  );
}
