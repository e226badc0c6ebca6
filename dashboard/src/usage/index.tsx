import { connection, nodes, currentTasksByService, services } from "../live";
import { type PageProps, pageUrl } from "../router";
import { Chart } from "../ui/chart";
import { SegmentedControl } from "../ui/segmented-control";
import { EmptyState } from "../ui/empty-state";
import { SearchField, matchesSearch, searchText } from "../ui/search-field";
import { LoadingPage } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { formatBytes } from "../ui/units";
import { MIN_SCALE, NodeCharts, formatCores } from "./charts";
import { useUsage } from "./use-usage";
import { CPU, type Metric, MEMORY } from "./buffer";
import { HistoryCharts } from "./history-charts";
import "./usage.css";

const MAX_CHARTS = 60; // maximum charts displayed; search finds the rest

interface Item {
  id: string;
  name: string;
  href: string;
  kind: "nodes" | "tasks";
  ids: string[];
}

function items(grouping: string): Item[] {
  if (grouping === "nodes")
    return [...nodes.value.values()].map(({ id, name }) => ({
      id,
      name,
      href: pageUrl("nodes", id),
      kind: "nodes",
      ids: [id],
    }));
  return [...services.value.values()].map(({ id, name }) => ({
    id,
    name,
    href: pageUrl("services", id),
    kind: "tasks",
    ids: (currentTasksByService.value.get(id) ?? []).map((task) => task.id),
  }));
}

/** Renders a chart for each service or node, highest usage first. */
function LiveCharts({ grouping, metric }: { grouping: string; metric: Metric }) {
  const usage = useUsage();
  const currentUsage = ({ kind, ids }: Item): number =>
    ids.reduce((sum, id) => sum + (usage.latest(kind, id, metric) ?? 0), 0);
  const ranked = items(grouping)
    .filter(({ name }) => matchesSearch(searchText(), name))
    .map((item) => ({ item, used: currentUsage(item) }))
    .sort((a, b) => b.used - a.used);
  if (!ranked.length) return <EmptyState title="No matches" />;
  return (
    <div class="usage-charts">
      {ranked.slice(0, MAX_CHARTS).map(({ item }) => (
        <a key={item.id} href={item.href}>
          <Chart
            title={item.name}
            points={usage.sums(item.kind, item.ids, metric)}
            format={metric === CPU ? formatCores : formatBytes}
            minScale={MIN_SCALE[metric]}
          />
        </a>
      ))}
      {ranked.length > MAX_CHARTS && <p class="hint">Showing the top {MAX_CHARTS} by usage. Search to find others.</p>}
    </div>
  );
}

export default function Usage({ query }: PageProps) {
  if (connection.value.state === "waiting") return <LoadingPage title="Usage" />;
  const allNodes = [...nodes.value.values()];
  const [grouping, days] = [query.get("of") ?? "", query.get("since") ?? ""];
  const metric = query.get("figure") === "memory" ? MEMORY : CPU;
  const sum = (metric: "cpus" | "memory"): number => allNodes.reduce((total, node) => total + node[metric], 0);
  return (
    <>
      <PageHeader title="Usage">
        <SegmentedControl
          label="Time range"
          name="since"
          options={[
            ["", "Live"],
            ["day", "Day"],
            ["week", "Week"],
          ]}
        />
        <SegmentedControl
          label="Group by"
          name="of"
          options={[
            ["", "Services"],
            ["nodes", "Nodes"],
          ]}
        />
        <SegmentedControl
          label="Metric"
          name="figure"
          options={[
            ["", "CPU"],
            ["memory", "Memory"],
          ]}
        />
        <SearchField label="Search" />
      </PageHeader>
      {days ? (
        <HistoryCharts
          key={days}
          kind={grouping === "nodes" ? "Nodes" : "Services"}
          metric={metric}
          days={days === "day" ? 1 : 7}
        />
      ) : (
        <>
          <NodeCharts nodes={allNodes.map((node) => node.id)} cpus={sum("cpus")} memory={sum("memory")} />
          <LiveCharts grouping={grouping} metric={metric} />
        </>
      )}
    </>
  );
}
