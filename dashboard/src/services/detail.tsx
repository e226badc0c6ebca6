import { useState } from "preact/hooks";
import { FindingNotices, OutdatedImageNotice } from "../findings/list";
import { sendJson } from "../api";
import { healthByService, currentTasksByService, tasksByService } from "../live";
import { navigate, pageUrl } from "../router";
import { canManage } from "../session";
import type { Service } from "../state";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { PropertyList } from "../ui/property-list";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { RelativeTime, AbsoluteTime } from "../ui/time";
import { runWithToast } from "../ui/toast";
import { TaskCharts, WebCharts } from "../usage/charts";
import { stripScheme } from "../domains/routes";
import { Canary } from "./canary";
import { RollbackDialog, ScaleDialog, UpdateDialog } from "./dialogs";
import { inspectService, updateService } from "./requests";
import { JobRuns } from "./runs";
import { ServiceSettings } from "./settings";
import { stripDigest } from "./fields";
import { ServiceEndpoints } from "./endpoints";
import { MaintenanceButton } from "./maintenance";
import { StartNotice } from "./start-notice";
import { StopStartButtons } from "./stop-start";
import { Timeline } from "./timeline";

const DIALOGS = { scale: ScaleDialog, update: UpdateDialog, back: RollbackDialog };

async function restart(service: Service): Promise<void> {
  const text = service.stopped ? (
    <StartNotice name={service.name} />
  ) : (
    "All tasks will be replaced in a rolling update, according to the service's update policy."
  );
  if (!(await askConfirmation({ title: `Restart ${service.name}?`, text, action: "Restart" }))) return;
  await runWithToast(async () => {
    const details = await inspectService(service.id);
    const template = details.Spec.TaskTemplate;
    await updateService(details, {
      ...details.Spec,
      TaskTemplate: { ...template, ForceUpdate: (template.ForceUpdate ?? 0) + 1 },
    });
  }, `Restarting ${service.name}.`);
}

async function remove(service: Service): Promise<void> {
  const text = "All tasks of the service will be stopped. Volumes are kept.";
  if (!(await askConfirmation({ title: `Remove ${service.name}?`, text, action: "Remove", danger: true }))) return;
  if (await runWithToast(() => sendJson("DELETE", `/services/${service.id}`), `Removed ${service.name}.`))
    navigate(pageUrl("services"));
}

function Actions({ service, running }: { service: Service; running: number }) {
  const [open, setOpen] = useState<keyof typeof DIALOGS | null>(null);
  const View = open && DIALOGS[open];
  const logs = (
    <a class="button" href={pageUrl("logs", { service: service.id })}>
      Logs
    </a>
  );
  if (!canManage(service.stack)) return logs;
  return (
    <>
      {logs}
      {service.wanted !== null && !service.mode.endsWith("job") && !service.follows && (
        <button onClick={() => setOpen("scale")}>Scale</button>
      )}
      <button onClick={() => setOpen("update")}>Update</button>
      <button onClick={() => setOpen("back")}>Roll back</button>
      <ActionButton onClick={() => restart(service)}>Restart</ActionButton>
      <MaintenanceButton service={service} />
      <StopStartButtons name={service.name} services={[service]} />
      <ActionButton class="destructive" onClick={() => remove(service)}>
        Remove
      </ActionButton>
      {View && <View service={service} running={running} onClose={() => setOpen(null)} />}
    </>
  );
}

/** Shows a service's domains and their request metrics. */
function DomainsSection({ urls, service }: { urls: readonly string[]; service: string }) {
  return (
    <section aria-label="Domains">
      <div class="section-header">
        <h2>Domains</h2>
        <p class="services-domains">
          {urls.map(stripScheme).map((address) => (
            <a key={address} href={pageUrl("web", address)}>
              {address}
            </a>
          ))}
        </p>
      </div>
      <WebCharts service={service} />
    </section>
  );
}

function RecentRestarts({ restarts }: { restarts: NonNullable<Service["restarts"]> }) {
  return (
    <span>
      {restarts.Count}
      {restarts.Truncated && "+"}, last <RelativeTime at={Date.parse(restarts.LastAt) / 1000} />: {restarts.LastError}
    </span>
  );
}

function MemoryKills({ kills }: { kills: NonNullable<Service["memory_kills"]> }) {
  return (
    <span>
      {kills.Count}, last <RelativeTime at={Date.parse(kills.LastAt) / 1000} />: {kills.LastCause}
    </span>
  );
}

export function ServiceDetail({ service }: { service: Service }) {
  const state = healthByService.value.get(service.id)!;
  const tasks = tasksByService.value.get(service.id) ?? [];
  return (
    <>
      <PageHeader
        title={service.name}
        breadcrumbs={[{ title: "Services", href: pageUrl("services") }]}
        note={
          <Status tone={state.tone}>
            {state.label}, {state.running} of {state.desired}
          </Status>
        }
      >
        <Actions service={service} running={state.running} />
      </PageHeader>
      <FindingNotices health={state} />
      <OutdatedImageNotice serviceId={service.id} />
      <PropertyList
        items={[
          ["Image", <span class="mono">{stripDigest(service.image)}</span>],
          ["Stack", service.stack && <a href={pageUrl("stacks", service.stack)}>{service.stack}</a>],
          ["Endpoints", !!(service.urls?.length || service.ports.length) && <ServiceEndpoints services={[service]} />],
          ["Maintenance", service.maintenance && "on for all domains"],
          ["Closed by route option", service.maintenance_routes?.join(", ")],
          ["Mode", service.mode],
          ["Autoscaling", service.follows],
          ["Next run", !!service.next && !service.stopped && <AbsoluteTime time={service.next} />],
          ["Recent restarts", service.restarts && <RecentRestarts restarts={service.restarts} />],
          ["Processes killed for memory", service.memory_kills && <MemoryKills kills={service.memory_kills} />],
          ["Updated", <RelativeTime at={service.updated} />],
          ["Created", <RelativeTime at={service.created} />],
          ["Last update", service.update?.message !== service.health.why && service.update?.message],
        ]}
      />
      <TaskCharts tasks={(currentTasksByService.value.get(service.id) ?? []).map((task) => task.id)} />
      {service.trial && <Canary service={service} tasks={tasks} />}
      {service.mode.endsWith("job") && <JobRuns service={service} />}
      {!!service.urls?.length && <DomainsSection urls={service.urls} service={service.name} />}
      {tasks.length ? <Timeline tasks={tasks} /> : <EmptyState title="No tasks" />}
      <ServiceSettings service={service} />
    </>
  );
}
