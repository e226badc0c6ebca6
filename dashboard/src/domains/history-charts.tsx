import { currentLocation } from "../router";
import { Chart } from "../ui/chart";
import { useFetch, usePolling } from "../ui/data-hooks";
import { EmptyState } from "../ui/empty-state";
import { Notice } from "../ui/notice";
import { SegmentedControl } from "../ui/segmented-control";
import { formatDuration } from "../ui/time";
import { formatLatency } from "../usage/charts";
import { type Count, type Percentile, type RouteHistory, historySeries } from "./history";
import { ROUTES_PATH } from "./routes";
import "./history.css";

const POLL_INTERVAL_MS = 60_000;
const COUNTS: [Count, string][] = [
  ["Total", "Responses"],
  ["Failed", "5xx"],
];
const PERCENTILES: [Percentile, string][] = [
  ["P50", "Median latency"],
  ["P95", "95th percentile"],
  ["P99", "99th percentile"],
  ["Max", "Slowest"],
];

function HistoryCharts({ address, isWeek }: { address: string; isWeek: boolean }) {
  const range = isWeek ? "&since=0" : ""; // the API keeps a week, and defaults to a day
  const [history, error, reload] = useFetch<RouteHistory>(
    `${ROUTES_PATH}/history?route=${encodeURIComponent(address)}${range}`,
    { isSnapshot: true },
  );
  usePolling(reload, POLL_INTERVAL_MS);
  if (error) return <EmptyState title="Failed to load the request history">{error}</EmptyState>;
  if (!history) return null;

  const marks = history.Deploys.map(({ At, Stack, Revision }) => ({ at: At, label: `${Stack}, revision ${Revision}` }));
  return (
    <>
      {history.Missing.length > 0 && (
        <Notice tone="warn">The data is incomplete: {history.Missing.join(", ")} did not respond.</Notice>
      )}
      <p class="hint">Each point covers {formatDuration(history.Step)}. Dashed vertical lines mark deploys.</p>
      <div class="charts route-history">
        {COUNTS.map(([field, title]) => (
          <Chart
            key={field}
            title={title}
            points={historySeries(history, field, 0)}
            format={(count) => count.toLocaleString("en")}
            minScale={10}
            marks={marks}
          />
        ))}
        {PERCENTILES.map(([field, title]) => (
          <Chart
            key={field}
            title={title}
            points={historySeries(history, field, null)}
            format={formatLatency}
            minScale={0.1}
            marks={marks}
          />
        ))}
      </div>
    </>
  );
}

/** Charts a day or a week of the route's requests on all nodes. */
export function RequestHistory({ address }: { address: string }) {
  const isWeek = currentLocation.value.query.get("since") === "week";
  return (
    <section>
      <div class="section-header">
        <h2>History</h2>
        <SegmentedControl
          label="Time range"
          name="since"
          options={[
            ["", "Day"],
            ["week", "Week"],
          ]}
        />
      </div>
      <HistoryCharts key={`${address} ${isWeek}`} address={address} isWeek={isWeek} />
    </section>
  );
}
