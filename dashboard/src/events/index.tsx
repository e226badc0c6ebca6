import { useEffect, useMemo, useState } from "preact/hooks";
import { connection } from "../live";
import { type PageProps, pageUrl, replaceUrl } from "../router";
import { canCall } from "../session";
import { Dialog } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { type Column, Table } from "../ui/table";
import { formatCount } from "../ui/units";
import { isNarrow } from "../ui/viewport";
import "./events.css";
import { type EventRow, rowMatches } from "./rows";
import { EventStream } from "./stream";
import { isInternalLabel } from "../variables/masking";

const timeFormat = new Intl.DateTimeFormat(undefined, { timeStyle: "medium", hourCycle: "h23" });
const dateTimeFormat = new Intl.DateTimeFormat(undefined, { dateStyle: "short", timeStyle: "medium" });
const NARROW_ROW_HEIGHT = 68; // px; fits the event and two lines of details
const PAGES: Record<string, string> = { service: "services", node: "nodes", stack: "stacks", task: "tasks" };

/** Shows events of the cluster and this node, or the audit log with `?by=user`. */
export default function Events({ query }: PageProps) {
  const audit = query.get("by") === "user";
  return (
    <>
      <PageHeader title="Events">
        {canCall("GET /shoal/v1/cluster/audit") && (
          <div class="events-source" role="group" aria-label="Event source">
            <button aria-pressed={!audit} onClick={() => replaceUrl(pageUrl("events"))}>
              Cluster events
            </button>
            <button aria-pressed={audit} onClick={() => replaceUrl(pageUrl("events", { by: "user" }))}>
              Audit log
            </button>
          </div>
        )}
      </PageHeader>
      <EventList key={String(audit)} audit={audit} />
    </>
  );
}

function EventList({ audit }: { audit: boolean }) {
  const stream = useMemo(() => new EventStream(audit), []);
  useEffect(() => () => stream.close(), []);
  const [text, setText] = useState("");
  const [kind, setKind] = useState("");
  const [opened, setOpened] = useState<EventRow | null>(null);
  const [frozen, setFrozen] = useState<readonly EventRow[] | null>(null); // freezes the list while scrolled down

  useEffect(() => {
    const onScroll = (): void => setFrozen((old) => (scrollY < 8 ? null : (old ?? stream.rows.peek())));
    addEventListener("scroll", onScroll, { passive: true });
    return () => removeEventListener("scroll", onScroll);
  }, []);

  const events = frozen ?? stream.rows.value;
  const kinds = useMemo(() => [...new Set(events.map((row) => row.kind))].filter(Boolean).sort(), [events]);
  const rows = useMemo(
    () => events.filter((row) => (!kind || row.kind === kind) && rowMatches(row, text)),
    [events, kind, text],
  );
  const isLoaded = stream.isOpen.value && (audit || connection.value.state !== "waiting");
  const newCount = frozen ? stream.rows.value.findIndex((row) => row === frozen[0]) : 0;
  return (
    <>
      <div class="events-tools">
        <input
          type="search"
          placeholder="Search"
          aria-label="Search events"
          value={text}
          onInput={(event) => setText(event.currentTarget.value)}
        />
        <select aria-label="Kind" value={kind} onChange={(event) => setKind(event.currentTarget.value)}>
          <option value="">All kinds</option>
          {kinds.map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <span role="status">
          {stream.error.value && <Status tone="bad">{stream.error.value}</Status>}
          {!stream.error.value && isLoaded && <Status tone="good">Live</Status>}
        </span>
      </div>
      {rows.length ? (
        <div class="events-list">
          <Table
            label="Events"
            rows={rows}
            rowKey={(row) => rowKey(row)}
            columns={columns(audit, setOpened)}
            rowHeight={isNarrow.value ? NARROW_ROW_HEIGHT : undefined}
          />
        </div>
      ) : (
        isLoaded && (
          <EmptyState title={events.length ? "No matches" : "No events in the last 24 hours"}>
            {!events.length && "New events appear here as they occur."}
          </EmptyState>
        )
      )}
      {newCount > 0 && (
        <button class="events-new" onClick={() => scrollTo({ top: 0 })}>
          {formatCount(newCount, "new event")}
        </button>
      )}
      {opened && <EventDialog row={opened} onClose={() => setOpened(null)} />}
    </>
  );
}

const keys = new WeakMap<EventRow, string>();
let lastKey = 0;

function rowKey(row: EventRow): string {
  let key = keys.get(row);
  if (!key) keys.set(row, (key = String(++lastKey)));
  return key;
}

function columns(audit: boolean, open: (row: EventRow) => void): Column<EventRow>[] {
  const describe = (row: EventRow): string =>
    audit ? `${row.action} ${row.kind} ${row.name}` : `${row.kind} ${row.action}`;
  const actorColumn: Column<EventRow> = {
    title: "User",
    cell: (row) => <span title={row.actor}>{row.actor}</span>,
    width: "20%",
  };
  const nameColumn: Column<EventRow> = { title: "Name", width: "26%", cell: (row) => <ObjectLink row={row} /> };
  const timeColumn: Column<EventRow> = {
    title: "Time",
    width: "76px",
    cell: ({ at }) => <time title={dateTimeFormat.format(at * 1000)}>{timeFormat.format(at * 1000)}</time>,
  };
  const eventCell = (row: EventRow) => (
    <button class="events-open" title="Show details" onClick={() => open(row)}>
      {describe(row)}
    </button>
  );
  const detailsCell = (row: EventRow) => (
    <span class="clamped" title={row.summary}>
      {row.summary}
    </span>
  );
  const combinedCell = (row: EventRow) => (
    <>
      <div class="events-heading">
        {eventCell(row)}
        {(audit ? actorColumn : nameColumn).cell(row)}
      </div>
      <span class="hint">{detailsCell(row)}</span>
    </>
  );
  if (isNarrow.value) return [timeColumn, { title: "Event", cell: combinedCell }];
  return [
    timeColumn,
    ...(audit ? [actorColumn] : []),
    { title: "Event", width: audit ? "30%" : "200px", cell: eventCell },
    ...(audit ? [] : [nameColumn]),
    { title: "Details", cell: detailsCell },
  ];
}

function ObjectLink({ row }: { row: EventRow }) {
  const page = PAGES[row.kind];
  if (!page || row.action === "remove") return <span title={row.name}>{row.name}</span>;
  return <a href={pageUrl(page, row.kind === "stack" ? row.name : row.id)}>{row.name}</a>;
}

function EventDialog({ row, onClose }: { row: EventRow; onClose: () => void }) {
  return (
    <Dialog title={`${row.kind} ${row.action}: ${row.name}`} onClose={onClose} wide>
      <dl class="events-details">
        <dt>Time</dt>
        <dd>{dateTimeFormat.format(row.at * 1000)}</dd>
        {row.details
          .filter(([name, value]) => value && !isInternalLabel(name))
          .map(([name, value], index) => (
            <div key={index}>
              <dt>{name}</dt>
              <dd>{value}</dd>
            </div>
          ))}
      </dl>
    </Dialog>
  );
}
