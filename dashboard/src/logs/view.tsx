/** A virtualized log view. It renders only the visible lines and keeps the reading position stable. */
import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { Icon } from "../ui/icon";
import { isNarrow } from "../ui/viewport";
import type { LogLine } from "./frames";
import { LEVEL_CLASSES } from "./levels";
import { highlightLine } from "./search";

const ROW_HEIGHT = 20; // px; must match --logs-row in logs.css
const FOLLOW_THRESHOLD = 6 * ROW_HEIGHT; // px; scrolling down to within this distance of the end resumes following
const OVERSCAN = 600; // px rendered above and below the viewport

export interface LogSource {
  text: string; // the name used in downloads
  name: ComponentChildren;
  title: string;
  hue: number;
}

interface Props {
  lines: readonly LogLine[];
  pattern: RegExp | null;
  showTimestamps: boolean;
  wrap: boolean;
  /** Looks up the source of a line. Null if all lines come from one task. */
  sourceOf: ((task: string) => LogSource) | null;
  /** The length of the longest source name, in characters. */
  nameWidth: number;
  /** The line to jump to. Each new object triggers a jump, even to the same line. */
  jumpTarget: { line: LogLine } | null;
  /** Called when the user selects a field of a JSON line. */
  onFilterField: (field: string) => void;
  /** Called when the user asks for the lines around one. Null if none are hidden. */
  onShowContext: ((line: LogLine) => void) | null;
}

const padTwoDigits = (number: number): string => String(number).padStart(2, "0");

/** Formats a timestamp as local time of day with milliseconds. */
export function formatTimeOfDay(timestamp: string): string {
  const date = new Date(timestamp);
  const parts = [date.getHours(), date.getMinutes(), date.getSeconds()].map(padTwoDigits);
  return `${parts.join(":")}.${String(date.getMilliseconds()).padStart(3, "0")}`;
}

/** Returns each line's top offset in pixels, followed by the total height. `headerHeight` is added to every line. */
function lineOffsets(
  lines: readonly LogLine[],
  columns: number,
  measured: ReadonlyMap<LogLine, number>,
  headerHeight: number,
): Float64Array {
  const result = new Float64Array(lines.length + 1);
  lines.forEach((line, index) => {
    const rows = columns ? Math.max(1, Math.ceil(line.cells / columns)) : 1;
    result[index + 1] =
      result[index]! +
      headerHeight +
      (line.needsMeasuring ? (measured.get(line) ?? rows * ROW_HEIGHT) : rows * ROW_HEIGHT);
  });
  return result;
}

/** Returns the index of the last line that starts at or above the offset `offset`. */
function indexAtOffset(offsets: Float64Array, offset: number): number {
  let [low, high] = [0, Math.max(offsets.length - 2, 0)];
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    if (offsets[middle]! <= offset) low = middle;
    else high = middle - 1;
  }
  return low;
}

export function LogView({
  lines,
  pattern,
  showTimestamps,
  wrap,
  sourceOf,
  nameWidth,
  jumpTarget,
  onFilterField,
  onShowContext,
}: Props) {
  const container = useRef<HTMLDivElement>(null);
  const probe = useRef<HTMLSpanElement>(null);
  const [size, setSize] = useState({ height: 600, columns: 80 });
  const [top, setTop] = useState(0);
  const [scrolledAway, setScrolledAway] = useState(false); // whether the view is scrolled away from the end
  const [measured, setMeasured] = useState<ReadonlyMap<LogLine, number>>(new Map());
  const anchor = useRef<{ line: LogLine; offset: number } | null>(null); // the top line, while scrolled away
  const previousTop = useRef(0); // previous scroll offset; scrolling up by any amount stops following
  const columns = wrap ? size.columns : 0;
  // On a phone, the time and the source go above the text, which then has the full width.
  const isStacked = isNarrow.value && wrap && (showTimestamps || sourceOf !== null || onShowContext !== null);
  const starts = useMemo(
    () => lineOffsets(lines, columns, measured, isStacked ? ROW_HEIGHT : 0),
    [lines, columns, measured, isStacked],
  );
  const totalHeight = starts[lines.length]!;

  useEffect(() => {
    const measure = (): void => {
      const cell = probe.current!.parentElement!.clientWidth;
      const charWidth = probe.current!.getBoundingClientRect().width / 100;
      const columns = Math.max(10, Math.floor(cell / charWidth + 0.01));
      setSize({ height: container.current!.clientHeight, columns });
      setMeasured(new Map());
    };
    const observer = new ResizeObserver(measure);
    observer.observe(container.current!);
    observer.observe(probe.current!.parentElement!);
    return () => observer.disconnect();
  }, []);

  const onScroll = (): void => {
    if (!container.current) return; // the browser can deliver a pending scroll event after the view is unmounted
    const { scrollTop, scrollHeight, clientHeight } = container.current;
    const atEnd = scrollTop >= previousTop.current && scrollHeight - scrollTop - clientHeight < FOLLOW_THRESHOLD;
    previousTop.current = scrollTop;
    const first = indexAtOffset(starts, scrollTop);
    const line = lines[first];
    anchor.current = atEnd || !line ? null : { line, offset: scrollTop - starts[first]! };
    setScrolledAway(!atEnd);
    setTop(scrollTop);
  };

  const goTo = (line: LogLine): void => {
    anchor.current = { line, offset: -size.height / 3 };
    container.current!.scrollTop = starts[lines.indexOf(line)]! - size.height / 3;
    onScroll();
  };

  // The browser would animate these keys, and restoring the position after new lines or a resize cancels an animation.
  const onKeyDown = (event: KeyboardEvent): void => {
    if (event.shiftKey || event.altKey || !["Home", "End"].includes(event.key)) return;
    event.preventDefault();
    container.current!.scrollTop = event.key === "Home" ? 0 : totalHeight;
    onScroll();
  };

  useEffect(() => {
    if (jumpTarget && lines.includes(jumpTarget.line)) goTo(jumpTarget.line);
  }, [jumpTarget]);

  // When lines are added or dropped, or the width changes, keep the view on the anchor line or at the end.
  useLayoutEffect(() => {
    const anchored = anchor.current;
    let offset = totalHeight;
    if (anchored) {
      const index = lines.indexOf(anchored.line);
      const near = index < 0 ? lines.findIndex((line) => line.at >= anchored.line.at) : index;
      offset = starts[Math.max(near, 0)]! + anchored.offset;
    }
    if (Math.abs(container.current!.scrollTop - offset) >= 1) container.current!.scrollTop = offset;
    previousTop.current = container.current!.scrollTop;
    setTop(previousTop.current);
  }, [starts, size]);

  const from = anchor.current || scrolledAway ? top : Math.max(0, totalHeight - size.height);
  const first = indexAtOffset(starts, from - OVERSCAN);
  const last = Math.min(lines.length, indexAtOffset(starts, from + size.height + OVERSCAN) + 1);
  const rendered = lines.slice(first, last);

  // Measure lines in scripts whose width only the browser can determine.
  useLayoutEffect(() => {
    if (!columns) return;
    const result = new Map<LogLine, number>();
    rendered.forEach((line, index) => {
      if (!line.needsMeasuring || measured.has(line)) return;
      const text = container.current!.querySelector(`[data-line="${first + index}"] > :last-child`);
      if (text)
        result.set(
          line,
          Math.max(ROW_HEIGHT, Math.round(text.getBoundingClientRect().height / ROW_HEIGHT) * ROW_HEIGHT),
        );
    });
    if (result.size) setMeasured((old) => new Map([...old, ...result]));
  });

  return (
    <div class="logs-frame" style={{ "--logs-name": `${Math.min(nameWidth, 18)}ch` }}>
      <div
        ref={container}
        class={`logs-lines ${wrap ? "wrap" : ""} ${isStacked ? "stacked" : ""}`}
        role="region"
        aria-label="Log"
        tabIndex={0}
        onScroll={onScroll}
        onKeyDown={onKeyDown}
        onClick={({ target }) => {
          const field = target instanceof Element && target.closest(".field")?.textContent;
          if (field && getSelection()?.isCollapsed) onFilterField(field);
        }}
      >
        <div class="logs-line logs-probe" aria-hidden="true">
          {onShowContext && <span class="logs-context" />}
          {showTimestamps && <time>00:00:00.000 </time>}
          {sourceOf && <span class="logs-task" />}
          <span class="logs-text">
            <span ref={probe}>{"0".repeat(100)}</span>
          </span>
        </div>
        <div style={{ height: `${starts[first]}px` }} />
        {rendered.map((line, index) => (
          <Row
            key={first + index}
            line={line}
            number={first + index}
            height={starts[first + index + 1]! - starts[first + index]!}
            pattern={pattern}
            showTimestamps={showTimestamps}
            source={sourceOf?.(line.task) ?? null}
            isCurrent={line === jumpTarget?.line}
            onShowContext={onShowContext}
          />
        ))}
        <div style={{ height: `${totalHeight - starts[last]!}px` }} />
      </div>
      {scrolledAway && (
        <button
          class="logs-end"
          onClick={() => {
            anchor.current = null;
            container.current!.scrollTop = totalHeight;
            container.current!.focus();
          }}
        >
          <Icon name="down" size={16} /> Jump to latest
        </button>
      )}
    </div>
  );
}

interface RowProps {
  line: LogLine;
  number: number;
  height: number;
  pattern: RegExp | null;
  showTimestamps: boolean;
  source: LogSource | null;
  isCurrent: boolean;
  onShowContext: Props["onShowContext"];
}

function Row({ line, number, height, pattern, showTimestamps, source, isCurrent, onShowContext }: RowProps) {
  return (
    <div
      class={`logs-line ${line.isStderr ? "stderr" : ""} ${LEVEL_CLASSES[line.level]} ${isCurrent ? "current" : ""}`}
      data-line={number}
      style={{ height: `${height}px` }}
    >
      {onShowContext && (
        <button class="logs-context" onClick={() => onShowContext(line)}>
          Context
        </button>
      )}
      {showTimestamps && <time title={line.at}>{formatTimeOfDay(line.at)} </time>}
      {source && (
        <span class={`logs-task hue-${source.hue}`} title={source.title}>
          {source.name}
        </span>
      )}
      <span class="logs-text" title={line.json ?? (line.isStderr ? "Written to standard error" : undefined)}>
        {highlightLine(line, pattern).map(({ text, classes, isMatch }, index) =>
          isMatch ? (
            <mark key={index}>{text}</mark>
          ) : (
            <span key={index} class={classes}>
              {text}
            </span>
          ),
        )}
      </span>
    </div>
  );
}
