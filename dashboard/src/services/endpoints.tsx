import type { Service } from "../state";
import { isBrowsable } from "../domains/routes";

/** Lists the endpoints of services: their domains as links, then their published ports. */
export function ServiceEndpoints({ services }: { services: readonly Service[] }) {
  const urls = new Set(services.flatMap((service) => service.urls ?? []).filter(isBrowsable));
  const ports = services.flatMap((service) => service.ports);
  return (
    <span class="endpoints">
      {[...urls].map((url) => (
        <a key={url} href={url} target="_blank" rel="noreferrer" title={url}>
          {url.replace("https://", "")}
        </a>
      ))}
      {ports.length > 0 && <span>{ports.join(", ")}</span>}
    </span>
  );
}
