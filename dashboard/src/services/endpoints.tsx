import type { Service } from "../state";
import { isBrowsable } from "../domains/routes";

/** Lists a service's endpoints: its domains as links, then its ports. */
export function ServiceEndpoints({ service }: { service: Service }) {
  const urls = (service.urls ?? []).filter(isBrowsable);
  return (
    <>
      {urls.map((url) => (
        <>
          <a href={url} target="_blank" rel="noreferrer" title={url}>
            {url.replace("https://", "")}
          </a>{" "}
        </>
      ))}
      {service.ports.join(", ")}
    </>
  );
}
