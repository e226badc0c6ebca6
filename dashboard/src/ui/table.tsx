import type { ComponentChildren } from "preact";
import { useCallback, useEffect, useMemo, useRef, useState } from "preact/hooks";
import { Empty } from "./empty";
import { Icon } from "./icon";
import { byName } from "./order";

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** Returns the sort key. A column without one is not sortable. */
  by?: (row: T) => string | number;
  /** The CSS width. Columns without one share the remaining space. */
  width?: string;
  /** Whether the column is numeric and therefore right-aligned. */
  figure?: boolean;
  /** The narrowest viewport that shows the column: half or all of a laptop screen. By default it is always shown. */
  show?: "half" | "wide";
}

interface Props<T> {
  /** The accessible name of the table. */
  label: string;
  rows: readonly T[];
  id: (row: T) => string;
  columns: Column<T>[];
}

const ROW = 40; // px; must match --row in styles/tokens.css
const STEP = 10; // rows mounted per batch, and rendered beyond both edges so that focus can move there

function sorted<T>(rows: readonly T[], by: ((row: T) => string | number) | undefined, down: boolean): readonly T[] {
  if (!by) return rows;
  const keyed = rows.map((row) => [by(row), row] as const);
  const text = typeof keyed[0]?.[0] === "string";
  keyed.sort(([a], [b]) => (text ? byName(a as string, b as string) : (a as number) - (b as number)));
  if (down) keyed.reverse();
  return keyed.map(([, row]) => row);
}

/**
 * Renders a virtualized table: only visible rows are mounted, so 10,000 are as fast as 10. Rows have a fixed height.
 */
export function Table<T>({ label, rows, id, columns }: Props<T>) {
  const body = useRef<HTMLTableSectionElement>(null);
  const [sort, setSort] = useState<{ column: number; down: boolean } | null>(null);
  const [[from, to], setRange] = useState<[number, number]>([0, 40]);
  const list = useMemo(() => (sort ? sorted(rows, columns[sort.column]?.by, sort.down) : rows), [rows, sort]);

  const look = useCallback((): void => {
    const top = body.current?.getBoundingClientRect().top ?? 0;
    const first = Math.max(0, Math.floor(-top / ROW / STEP - 1) * STEP);
    const last = Math.max(0, Math.ceil((innerHeight - top) / ROW / STEP + 1) * STEP);
    setRange((old) => (old[0] === first && old[1] === last ? old : [first, last]));
  }, []);
  useEffect(look); // content above the table may have grown
  useEffect(() => {
    addEventListener("scroll", look, { capture: true, passive: true });
    addEventListener("resize", look);
    return () => {
      removeEventListener("scroll", look, { capture: true });
      removeEventListener("resize", look);
    };
  }, []);

  const start = Math.min(from, list.length);
  const end = Math.min(Math.max(to, start), list.length);
  const shown = (column: Column<T>): string => `${column.figure ? "figure " : ""}${column.show ?? ""}`;
  if (!rows.length) return <Empty title="Nothing matches" />;
  return (
    <table class="table" aria-label={label} aria-rowcount={list.length + 1}>
      <colgroup>
        {columns.map((column) => (
          <col key={column.title} class={shown(column)} style={{ "--width": column.width }} />
        ))}
      </colgroup>
      <thead>
        <tr>
          {columns.map((column, index) => {
            const down = sort?.column === index ? sort.down : undefined;
            return (
              <th
                key={column.title}
                scope="col"
                class={shown(column)}
                aria-sort={down === undefined ? undefined : down ? "descending" : "ascending"}
              >
                {column.by ? (
                  <button onClick={() => setSort({ column: index, down: down === false })}>
                    {column.title}
                    {down !== undefined && <Icon name={down ? "down" : "up"} size={14} />}
                  </button>
                ) : (
                  column.title
                )}
              </th>
            );
          })}
        </tr>
      </thead>
      <tbody ref={body}>
        {start > 0 && <tr aria-hidden="true" style={{ height: `${start * ROW}px` }} />}
        {list.slice(start, end).map((row, index) => (
          <tr key={id(row)} aria-rowindex={start + index + 2}>
            {columns.map((column) => (
              <td key={column.title} class={shown(column)}>
                {column.cell(row)}
              </td>
            ))}
          </tr>
        ))}
        {end < list.length && <tr aria-hidden="true" style={{ height: `${(list.length - end) * ROW}px` }} />}
      </tbody>
    </table>
  );
}
