import { tasks } from "../live";
import { pageUrl } from "../router";
import { useFetch, usePolling } from "../ui/data-hooks";
import { EmptyState } from "../ui/empty-state";
import { Notice } from "../ui/notice";
import { type Column, Table } from "../ui/table";
import { RelativeTime } from "../ui/time";
import { formatLatency } from "../usage/charts";
import { ROUTES_PATH } from "./routes";

const POLL_INTERVAL_MS = 15_000;

interface NotableRequest {
  Time: string; // of the latest one
  Count: number;
  Method: string;
  Path: string; // chosen by a visitor, so it must never become a link or markup
  Status: number;
  Seconds: number;
  Cause: string;
  TaskID: string;
  Node: string;
}

function TaskLink({ id }: { id: string }) {
  const label = <span class="mono">{id.slice(0, 12)}</span>;
  return tasks.value.has(id) ? <a href={pageUrl("tasks", id)}>{label}</a> : label;
}

const COLUMNS: Column<NotableRequest>[] = [
  {
    title: "Time",
    width: "110px",
    minViewport: "half",
    cell: ({ Time }) => <RelativeTime at={Date.parse(Time) / 1000} />,
  },
  {
    title: "Request",
    cell: ({ Method, Path }) => (Path ? <span class="mono">{`${Method} ${Path}`}</span> : "Other paths"),
  },
  { title: "Count", width: "76px", minViewport: "half", cell: ({ Count }) => Count, sortKey: ({ Count }) => Count },
  { title: "Status", width: "80px", cell: ({ Status }) => Status, sortKey: ({ Status }) => Status },
  {
    title: "Duration",
    width: "96px",
    cell: ({ Seconds }) => formatLatency(Seconds),
    sortKey: ({ Seconds }) => Seconds,
  },
  { title: "Task", width: "130px", minViewport: "half", cell: ({ TaskID }) => <TaskLink id={TaskID} /> },
  { title: "Proxy node", width: "130px", minViewport: "wide", cell: ({ Node }) => Node },
  { title: "Cause", minViewport: "half", cell: ({ Cause }) => Cause },
];

/** Lists the route's latest slow and failed requests on all nodes. */
export function NotableRequests({ address }: { address: string }) {
  const [listing, error, reload] = useFetch<{ Requests: NotableRequest[]; Missing: string[] }>(
    `${ROUTES_PATH}/requests?route=${encodeURIComponent(address)}`,
    { isSnapshot: true },
  );
  usePolling(reload, POLL_INTERVAL_MS);
  if (error) return <EmptyState title="Failed to load the slow and failed requests">{error}</EmptyState>;
  if (!listing) return null;

  const { Requests, Missing } = listing;
  return (
    <section>
      <div class="section-header">
        <h2>Slow and failed requests</h2>
      </div>
      {Missing.length > 0 && (
        <Notice tone="warn">The list omits nodes that are unreachable: {Missing.join(", ")}.</Notice>
      )}
      {Requests.length ? (
        <Table
          label="Slow and failed requests"
          rows={Requests}
          rowKey={(row) => String(Requests.indexOf(row))}
          columns={COLUMNS}
        />
      ) : (
        <EmptyState title="None in the last week" />
      )}
    </section>
  );
}
