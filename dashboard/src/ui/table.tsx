import type { ComponentChildren } from "preact";
import { useCallback, useEffect, useMemo, useRef, useState } from "preact/hooks";
import type { Health } from "../health";
import { EmptyState } from "./empty-state";
import { ReasonSummary } from "./message";
import { Icon } from "./icon";
import { TONE_RANK, compareNames } from "./order";
import { Status } from "./status";
import { isNarrow, isWide } from "./viewport";

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** Returns an explanation of the cell. It gets a row of its own, or follows the cell if the table is virtualized. */
  reason?: (row: T) => string;
  /** Returns the sort key. A column without one is not sortable. */
  sortKey?: (row: T) => string | number;
  /** The CSS width. Columns without one share the remaining space. */
  width?: string;
  /** Whether the column is numeric and therefore right-aligned. */
  numeric?: boolean;
  /** The narrowest viewport that shows the column: half or all of a laptop screen. By default it is always shown. */
  minViewport?: "half" | "wide";
}

/** A column that shows each row's status and the reason for it. */
interface StatusColumn<T> {
  title: string;
  status: (row: T) => Health;
}

interface Props<T> {
  /** The accessible name of the table. */
  label: string;
  rows: readonly T[];
  rowKey: (row: T) => string;
  columns: (Column<T> | StatusColumn<T>)[];
  /** The height of each row in pixels, if the table is virtualized. */
  rowHeight?: number;
}

const MAX_WRAPPED_ROWS = 100; // longer tables are virtualized
const ROW_BATCH = 10; // rows mounted per batch, and rendered beyond both edges so that focus can move there

function fromStatusColumn<T>({ title, status: healthOf }: StatusColumn<T>): Column<T> {
  return {
    title,
    sortKey: (row) => TONE_RANK[healthOf(row).tone],
    cell: (row) => <Status tone={healthOf(row).tone}>{healthOf(row).label}</Status>,
    reason: (row) => healthOf(row).reason,
  };
}

const columnClass = <T,>(column: Column<T>): string | undefined => (column.numeric ? "numeric" : undefined);

const isColumnVisible = <T,>({ minViewport }: Column<T>): boolean =>
  minViewport === "wide" ? isWide.value : minViewport !== "half" || !isNarrow.value;

function Row<T>({ row, columns, rowIndex }: { row: T; columns: Column<T>[]; rowIndex?: number }) {
  const reason = columns.find((column) => column.reason)?.reason?.(row);
  const explanation = reason && (
    <span class="hint" title={reason}>
      <ReasonSummary reason={reason} />
    </span>
  );
  const isVirtualized = rowIndex !== undefined;
  return (
    <>
      <tr aria-rowindex={rowIndex}>
        {columns.map((column) => (
          <td key={column.title} class={columnClass(column)}>
            {column.reason && isVirtualized ? (
              <span class="clamped">
                {column.cell(row)} {explanation}
              </span>
            ) : (
              column.cell(row)
            )}
          </td>
        ))}
      </tr>
      {explanation && !isVirtualized && (
        <tr class="table-reason">
          <td colSpan={columns.length}>{explanation}</td>
        </tr>
      )}
    </>
  );
}

function sortRows<T>(
  rows: readonly T[],
  sortKey: ((row: T) => string | number) | undefined,
  descending: boolean,
): readonly T[] {
  if (!sortKey) return rows;
  const keyed = rows.map((row) => [sortKey(row), row] as const);
  const isText = typeof keyed[0]?.[0] === "string";
  keyed.sort(([a], [b]) => (isText ? compareNames(a as string, b as string) : (a as number) - (b as number)));
  if (descending) keyed.reverse();
  return keyed.map(([, row]) => row);
}

/**
 * Renders a table. In a short one, cells wrap to show all their text. A long one is virtualized: rows have a fixed height
 * and only the visible ones are mounted, so 10,000 are as fast as 100.
 */
export function Table<T>({ label, rows, rowKey, columns: definitions, rowHeight = 40 }: Props<T>) {
  const columns = definitions.map((column) => ("status" in column ? fromStatusColumn(column) : column));
  const body = useRef<HTMLTableSectionElement>(null);
  const [sort, setSort] = useState<{ column: number; descending: boolean } | null>(null);
  const [[from, to], setRange] = useState<[number, number]>([0, 40]);
  const list = useMemo(
    () => (sort ? sortRows(rows, columns[sort.column]?.sortKey, sort.descending) : rows),
    [rows, sort],
  );

  const updateRange = useCallback((): void => {
    const top = body.current?.getBoundingClientRect().top ?? 0;
    const first = Math.max(0, Math.floor(-top / rowHeight / ROW_BATCH - 1) * ROW_BATCH);
    const last = Math.max(0, Math.ceil((innerHeight - top) / rowHeight / ROW_BATCH + 1) * ROW_BATCH);
    setRange((old) => (old[0] === first && old[1] === last ? old : [first, last]));
  }, [rowHeight]);
  useEffect(updateRange); // content above the table may have grown
  useEffect(() => {
    addEventListener("scroll", updateRange, { capture: true, passive: true });
    addEventListener("resize", updateRange);
    return () => {
      removeEventListener("scroll", updateRange, { capture: true });
      removeEventListener("resize", updateRange);
    };
  }, [updateRange]);

  const wraps = list.length <= MAX_WRAPPED_ROWS;
  const start = wraps ? 0 : Math.min(from, list.length);
  const end = wraps ? list.length : Math.min(Math.max(to, start), list.length);
  const visibleColumns = columns.filter(isColumnVisible);
  if (!rows.length) return <EmptyState title="No matches" />;
  return (
    <table
      class={wraps ? "table wraps" : "table"}
      style={{ "--row": `${rowHeight}px` }}
      aria-label={label}
      aria-rowcount={wraps ? undefined : list.length + 1}
    >
      <colgroup>
        {visibleColumns.map((column) => (
          <col key={column.title} style={{ "--width": column.width }} />
        ))}
      </colgroup>
      <thead>
        <tr>
          {visibleColumns.map((column) => {
            const index = columns.indexOf(column);
            const descending = sort?.column === index ? sort.descending : undefined;
            return (
              <th
                key={column.title}
                scope="col"
                class={columnClass(column)}
                aria-sort={descending === undefined ? undefined : descending ? "descending" : "ascending"}
              >
                {column.sortKey ? (
                  <button onClick={() => setSort({ column: index, descending: descending === false })}>
                    {column.title}
                    {descending !== undefined && <Icon name={descending ? "down" : "up"} size={14} />}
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
        {start > 0 && <tr aria-hidden="true" style={{ height: `${start * rowHeight}px` }} />}
        {list.slice(start, end).map((row, index) => (
          <Row key={rowKey(row)} row={row} columns={visibleColumns} rowIndex={wraps ? undefined : start + index + 2} />
        ))}
        {end < list.length && <tr aria-hidden="true" style={{ height: `${(list.length - end) * rowHeight}px` }} />}
      </tbody>
    </table>
  );
}
