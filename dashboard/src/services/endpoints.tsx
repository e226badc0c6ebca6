import { currentTasksByService, nodes, isTaskRunning } from "../live";
import { clusterHost } from "../session";
import type { Service } from "../state";
import { isBrowsable, publishedPortUrl } from "./links";

/** Returns the address of a node that serves the port, or "" if none does. */
function findPortHost(service: Service, port: string): string {
  if (!service.host_ports?.includes(port) || nodes.value.size === 1) return clusterHost();
  const task = currentTasksByService.value.get(service.id)?.find(isTaskRunning);
  return nodes.value.get(task?.node ?? "")?.address ?? "";
}

function PublishedPort({ service, port }: { service: Service; port: string }) {
  const url = publishedPortUrl(port, findPortHost(service, port));
  if (!url) return <span>{port}</span>;
  return (
    <a href={url} target="_blank" rel="noreferrer" title={url}>
      {port}
    </a>
  );
}

/** Lists the domains of services that the browser can open, then their published ports. */
export function ServiceEndpoints({
  services,
  maxPorts = Infinity,
}: {
  services: readonly Service[];
  maxPorts?: number;
}) {
  const urls = new Set(
    services.flatMap((service) => service.urls ?? []).filter((url) => isBrowsable(url, clusterHost())),
  );
  const ports = services.flatMap((service) => service.ports.map((port) => ({ service, port })));
  return (
    <span class="endpoints">
      {[...urls].map((url) => (
        <a key={url} href={url} target="_blank" rel="noreferrer" title={url}>
          {url.replace("https://", "")}
        </a>
      ))}
      {ports.slice(0, maxPorts).map(({ service, port }, index) => (
        <PublishedPort key={index} service={service} port={port} />
      ))}
      {ports.length > maxPorts && (
        <span class="hint" title={ports.map(({ port }) => port).join(", ")}>
          and {ports.length - maxPorts} more
        </span>
      )}
    </span>
  );
}
