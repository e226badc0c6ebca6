import { sendJson } from "../api";
import { currentTasksByService, isTaskRunning } from "../live";
import { pageUrl } from "../router";
import { isBrowsable } from "../services/links";
import { canCall, clusterHost } from "../session";
import { TaskTable } from "../tasks/list";
import { ActionButton } from "../ui/action-button";
import { EmptyState } from "../ui/empty-state";
import { PropertyList } from "../ui/property-list";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { Notice } from "../ui/notice";
import { now } from "../ui/time";
import { runWithToast } from "../ui/toast";
import { WebCharts } from "../usage/charts";
import { RequestHistory } from "./history-charts";
import { NotableRequests } from "./notable-requests";
import {
  type Route,
  ROUTES_PATH,
  routeHealth,
  certificateHost,
  formatExpiry,
  hasManagedCertificate,
  describeIssuer,
  formatRouteSettings,
  displayAddress,
  routeErrors,
} from "./routes";

const dateFormat = new Intl.DateTimeFormat(undefined, { dateStyle: "medium" });

function CalendarDate({ at, text }: { at: string; text: string }) {
  return (
    <time dateTime={at} title={text}>
      {dateFormat.format(new Date(at))}
    </time>
  );
}

/** Shows one domain, which several weighted services can share. */
export function RouteDetail({ routes, reload }: { routes: readonly Route[]; reload: () => Promise<void> }) {
  const first = routes[0]!;
  const { tone, label } = routeHealth(first);
  const fixes: Record<string, string> = Object.assign({}, ...routes.map(({ Steps }) => Steps));
  const renew = async (): Promise<void> => {
    const name = certificateHost(first);
    const successMessage = `Requested a new certificate for ${name}.`;
    await runWithToast(() => sendJson("POST", `${ROUTES_PATH}/renew?name=${encodeURIComponent(name)}`), successMessage);
    await reload();
  };
  return (
    <>
      <PageHeader
        title={displayAddress(first)}
        breadcrumbs={[{ title: "Domains", href: pageUrl("web") }]}
        note={<Status tone={tone}>{label}</Status>}
      >
        {isBrowsable(first.URL, clusterHost()) && (
          <a class="button" href={first.URL} target="_blank" rel="noreferrer">
            Open
          </a>
        )}
        {hasManagedCertificate(first) && !first.Pending && canCall(`POST ${ROUTES_PATH}/renew`) && (
          <ActionButton onClick={renew}>{first.Until ? "Renew certificate" : "Retry certificate"}</ActionButton>
        )}
      </PageHeader>
      {[...new Set(routes.flatMap(routeErrors))].map((text) => (
        <Notice key={text} tone={tone} fix={fixes[text]}>
          {text}
        </Notice>
      ))}
      {routes.map((route) => (
        <RouteBackend key={route.ServiceID} route={route} />
      ))}
      <RequestHistory address={first.Address} />
      <NotableRequests key={first.Address} address={first.Address} />
    </>
  );
}

function RouteBackend({ route }: { route: Route }) {
  const { Certificate, Settings } = route;
  const settingsText = formatRouteSettings(route);
  const tasks = (currentTasksByService.value.get(route.ServiceID) ?? []).filter(isTaskRunning);
  return (
    <section>
      <PropertyList
        items={[
          ["Service", <a href={pageUrl("services", route.ServiceID)}>{route.Service}</a>],
          ["Target port", route.Port],
          ["Certificate", describeIssuer(route)],
          ["Expires", Certificate && <CalendarDate at={Certificate.Until} text={formatExpiry(route, now.value)} />],
          [
            "Next renewal",
            Certificate?.Renewal && (
              <CalendarDate at={Certificate.Renewal} text="The certificate is renewed automatically." />
            ),
          ],
          ["Settings", settingsText && <span class="mono">{settingsText}</span>],
        ]}
      />
      <WebCharts service={route.Service} />
      {Settings["Redirect"] ? null : tasks.length ? (
        <TaskTable tasks={tasks} />
      ) : (
        <EmptyState title="No running tasks" />
      )}
    </section>
  );
}
