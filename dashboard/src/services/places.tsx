import type { Service } from "../state";
import { isOpen } from "../web/addresses";

/** Lists a service's endpoints: its web addresses as links, then its ports. */
export function Places({ of: service }: { of: Service }) {
  const urls = (service.urls ?? []).filter(isOpen);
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
