import { healthByService, services } from "../live";
import { pageUrl } from "../router";
import { Status } from "../ui/status";

/** Shows live rollout progress for a stack's services. */
export function RolloutProgress({ stack }: { stack: string }) {
  const stackServices = [...services.value.values()].filter((service) => service.stack === stack);
  const rows = stackServices.map((service) => ({ service, health: healthByService.value.get(service.id)! }));
  const pendingCount = rows.filter(({ health }) => health.running < health.desired || health.tone === "busy").length;
  return (
    <>
      <p class="plan-summary" role="status">
        {pendingCount
          ? `Rolling out ${stack}: ${rows.length - pendingCount} of ${rows.length} services are ready.`
          : `${stack} is up to date.`}
      </p>
      <ul class="deploy-progress">
        {rows.map(({ service, health }) => (
          <li key={service.id}>
            <a href={pageUrl("services", service.id)}>{service.name}</a>
            <Status tone={health.tone}>
              {health.label}, {health.running} of {health.desired}
            </Status>
            {health.reason && <span class="hint">{health.reason}</span>}
          </li>
        ))}
      </ul>
    </>
  );
}
