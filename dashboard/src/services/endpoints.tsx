import type { Service } from "../state";
import { isBrowsable } from "../domains/routes";

/** Lists the endpoints of services: their domains as links, then their published ports. */
export function ServiceEndpoints({
  services,
  maxPorts = Infinity,
}: {
  services: readonly Service[];
  maxPorts?: number;
}) {
  const urls = new Set(services.flatMap((service) => service.urls ?? []).filter(isBrowsable));
  const ports = services.flatMap((service) => service.ports);
  return (
    <span class="endpoints">
      {[...urls].map((url) => (
        <a key={url} href={url} target="_blank" rel="noreferrer" title={url}>
          {url.replace("https://", "")}
        </a>
      ))}
      {ports.slice(0, maxPorts).map((port, index) => (
        <span key={index}>{port}</span>
      ))}
      {ports.length > maxPorts && (
        <span class="hint" title={ports.join(", ")}>
          and {ports.length - maxPorts} more
        </span>
      )}
    </span>
  );
}
