import { health as known, services } from "../live";
import { link } from "../router";
import { Mark } from "../ui/mark";

/** Shows live rollout progress for a stack's services. */
export function Progress({ stack }: { stack: string }) {
  const own = [...services.value.values()].filter((service) => service.stack === stack);
  const all = own.map((service) => ({ service, health: known.value.get(service.id)! }));
  const left = all.filter(({ health }) => health.running < health.wanted || health.tone === "busy").length;
  return (
    <>
      <p class="plan-summary" role="status">
        {left
          ? `${stack} is deployed; ${all.length - left} of ${all.length} services are as wanted.`
          : `${stack} is as wanted.`}
      </p>
      <ul class="deploy-progress">
        {all.map(({ service, health }) => (
          <li key={service.id}>
            <a href={link("services", service.id)}>{service.name}</a>
            <Mark tone={health.tone}>
              {health.word}, {health.running} of {health.wanted}
            </Mark>
            {health.why && <span class="hint">{health.why}</span>}
          </li>
        ))}
      </ul>
    </>
  );
}
