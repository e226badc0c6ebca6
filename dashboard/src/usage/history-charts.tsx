import { useMemo } from "preact/hooks";
import { pageUrl } from "../router";
import { Chart } from "../ui/chart";
import { EmptyState } from "../ui/empty-state";
import { matchesSearch, searchText } from "../ui/search-field";
import { useFetch } from "../ui/data-hooks";
import { Notice } from "../ui/notice";
import { formatBytes } from "../ui/units";
import { MIN_SCALE, formatCores } from "./charts";
import { CPU, type Metric } from "./buffer";
import { type UsageHistory, peakValue, metricSeries, timeAxis } from "./series";

const MAX_CHARTS = 60; // maximum charts displayed

interface Props {
  kind: "Services" | "Nodes";
  metric: Metric;
  days: number;
}

/** Charts the usage of each service or node over the last `days` days, highest peak first. */
export function HistoryCharts({ kind, metric, days }: Props) {
  const since = useMemo(() => Math.floor(Date.now() / 1000) - days * 86400, [days]);
  const [history, error] = useFetch<UsageHistory>(`/shoal/v1/cluster/usage/history?since=${since}`, {
    isSnapshot: true,
  });
  if (error) return <EmptyState title="Failed to load usage history">{error}</EmptyState>;
  if (!history) return null;
  const matching = history[kind].filter(({ Name, Points }) => Points.length && matchesSearch(searchText(), Name));
  const timestamps = timeAxis(history);
  return (
    <>
      {history.Missing.length > 0 && (
        <Notice tone="warn">The data is incomplete: {history.Missing.join(", ")} did not respond.</Notice>
      )}
      {!matching.length && <EmptyState title="No usage data">Nodes report their usage every 5 minutes.</EmptyState>}
      <div class="usage-charts">
        {matching
          .sort((a, b) => peakValue(b, metric) - peakValue(a, metric))
          .slice(0, MAX_CHARTS)
          .map((entry) => (
            <a key={entry.ID} href={pageUrl(kind === "Nodes" ? "nodes" : "services", entry.ID)}>
              <Chart
                title={entry.Name}
                points={metricSeries(entry, metric, timestamps)}
                format={metric === CPU ? formatCores : formatBytes}
                minScale={MIN_SCALE[metric]}
              />
            </a>
          ))}
      </div>
      {matching.length > MAX_CHARTS && (
        <p class="hint">Showing the top {MAX_CHARTS} by peak usage. Search to find others.</p>
      )}
    </>
  );
}
