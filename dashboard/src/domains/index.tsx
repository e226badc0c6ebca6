import { useState } from "preact/hooks";
import { connection } from "../live";
import { type PageProps, pageUrl } from "../router";
import { isBrowsable } from "../services/links";
import { canCall, clusterHost } from "../session";
import { EmptyState } from "../ui/empty-state";
import { SearchField, matchesSearch, searchText } from "../ui/search-field";
import { LoadingPage } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { Icon } from "../ui/icon";
import { Notice } from "../ui/notice";
import { TONE_RANK, compareNames } from "../ui/order";
import { Table } from "../ui/table";
import { now } from "../ui/time";
import { formatCount } from "../ui/units";
import { WrappableName } from "../ui/wrappable-name";
import { formatRate } from "../usage/charts";
import { useUsage } from "../usage/use-usage";
import {
  type Route,
  routeHealth,
  ROUTES_PATH,
  nodeRoutingErrors,
  formatExpiry,
  describeIssuer,
  formatRouteSettings,
  displayAddress,
} from "./routes";
import { AddDomainDialog, listRoutableServices } from "./add-dialog";
import { RouteDetail } from "./detail";
import { useRoutes } from "./use-routes";
import { WebSettingsDialog } from "./settings";

/** Renders text clamped to two lines, with the full text in a tooltip. */
const ClampedText = ({ text }: { text: string }) => (
  <span class="clamped" title={text}>
    {text}
  </span>
);

function RouteTable({ routes }: { routes: readonly Route[] }) {
  const usage = useUsage();
  const rows = routes
    .map((route) => ({ route, health: routeHealth(route), requestRate: usage.meanRequestRate(route.Service) }))
    .filter(({ route, health }) =>
      matchesSearch(
        searchText(),
        route.Address,
        displayAddress(route),
        route.Service,
        health.label,
        health.reason,
        formatRouteSettings(route),
      ),
    )
    .sort(
      (a, b) => TONE_RANK[a.health.tone] - TONE_RANK[b.health.tone] || compareNames(a.route.Address, b.route.Address),
    );
  return (
    <Table
      label="Domains"
      rows={rows}
      rowKey={({ route }) => `${route.Address} ${route.ServiceID}`}
      columns={[
        {
          title: "Domain",
          width: "210px",
          sortKey: ({ route }) => route.Address,
          cell: ({ route }) => (
            <a href={pageUrl("web", route.Address)} title={route.Address}>
              <WrappableName name={displayAddress(route)} />
            </a>
          ),
        },
        { title: "State", status: ({ health }) => health },
        {
          title: "Service",
          width: "16%",
          minViewport: "half",
          sortKey: ({ route }) => route.Service,
          cell: ({ route }) => (
            <>
              <a href={pageUrl("services", route.ServiceID)}>{route.Service}</a>
              {route.Port > 0 && <span class="hint">:{route.Port}</span>}
            </>
          ),
        },
        {
          title: "Settings",
          width: "14%",
          minViewport: "wide",
          cell: ({ route }) => <ClampedText text={formatRouteSettings(route)} />,
        },
        {
          title: "Certificate",
          width: "15%",
          minViewport: "wide",
          sortKey: ({ route }) => route.Until ?? "",
          cell: ({ route }) => (
            <ClampedText text={[formatExpiry(route, now.value), describeIssuer(route)].filter(Boolean).join(", ")} />
          ),
        },
        {
          title: "Requests",
          width: "88px",
          numeric: true,
          minViewport: "wide",
          sortKey: ({ requestRate }) => requestRate ?? -1,
          cell: ({ requestRate }) => (requestRate === null ? "" : formatRate(requestRate)),
        },
        {
          title: "",
          width: "44px",
          cell: ({ route }) =>
            isBrowsable(route.URL, clusterHost()) && (
              <a
                class="icon-link"
                href={route.URL}
                target="_blank"
                rel="noreferrer"
                aria-label={`Open ${route.Address}`}
              >
                <Icon name="open" />
              </a>
            ),
        },
      ]}
    />
  );
}

/** Lists domains with their target services, certificates and errors. */
export default function Domains({ segments: [selected] }: PageProps) {
  const { routes, error, reload } = useRoutes();
  const [editingSettings, setEditingSettings] = useState(false);
  const [isAdding, setAdding] = useState(false);
  if (connection.value.state === "waiting" || (!routes && !error)) return <LoadingPage title="Domains" />;
  const selectedRoutes = routes?.filter(({ Address }) => Address === selected) ?? [];
  if (selectedRoutes.length) return <RouteDetail routes={selectedRoutes} reload={reload} />;
  return (
    <>
      <PageHeader title="Domains" note={routes && <span class="hint">{formatCount(routes.length, "domain")}</span>}>
        <SearchField label="Search domains" />
        {canCall(`GET ${ROUTES_PATH}/settings`) && (
          <button onClick={() => setEditingSettings(true)}>Certificates and proxies</button>
        )}
        {listRoutableServices().length > 0 && (
          <button class="primary" onClick={() => setAdding(true)}>
            Add a domain
          </button>
        )}
      </PageHeader>
      {selected !== undefined && routes && <EmptyState title="Domain not found" />}
      {nodeRoutingErrors(routes ?? []).map(({ nodes, reason, fix }) => (
        <Notice key={reason} tone="warn" fix={fix}>
          {nodes.length > 1 ? "Nodes" : "Node"} {nodes.join(", ")} cannot route web traffic: {reason}
        </Notice>
      ))}
      {error ? (
        <EmptyState title="Failed to load domains">{error}</EmptyState>
      ) : routes?.length ? (
        <RouteTable routes={routes} />
      ) : (
        <EmptyState title="No domains yet">
          Add <code>x-shoal: {"{web: shop.example.com}"}</code> to a service in the compose file.
        </EmptyState>
      )}
      {isAdding && <AddDomainDialog onClose={() => setAdding(false)} />}
      {editingSettings && <WebSettingsDialog onClose={() => setEditingSettings(false)} />}
    </>
  );
}
