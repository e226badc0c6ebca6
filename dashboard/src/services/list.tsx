import { healthByService } from "../live";
import { pageUrl } from "../router";
import type { Service } from "../state";
import { matchesSearch } from "../ui/search-field";
import { TONE_RANK, compareNames } from "../ui/order";
import { Table } from "../ui/table";
import { RelativeTime } from "../ui/time";
import { shortImageName } from "../ui/names";
import { ServiceEndpoints } from "./endpoints";

/** Renders a table of services, unhealthy ones first. */
export function ServiceTable({ services, search = "" }: { services: readonly Service[]; search?: string }) {
  const healthOf = (service: Service) => healthByService.value.get(service.id)!;
  const rows = services
    .filter((service) => matchesSearch(search, service.name, service.image, ...service.ports, ...(service.urls ?? [])))
    .sort((a, b) => TONE_RANK[healthOf(a).tone] - TONE_RANK[healthOf(b).tone] || compareNames(a.name, b.name));
  return (
    <Table
      label="Services"
      rows={rows}
      rowKey={(service) => service.id}
      columns={[
        {
          title: "Service",
          width: "19%",
          sortKey: (service) => service.name,
          cell: (service) => <a href={pageUrl("services", service.id)}>{service.name}</a>,
        },
        { title: "State", status: healthOf },
        {
          title: "Tasks",
          width: "64px",
          numeric: true,
          sortKey: (service) => healthOf(service).desired,
          cell: (service) => `${healthOf(service).running}/${healthOf(service).desired}`,
        },
        {
          title: "Image",
          width: "23%",
          minViewport: "wide",
          sortKey: (service) => service.image,
          cell: (service) => <span title={service.image}>{shortImageName(service.image)}</span>,
        },
        {
          title: "Endpoints",
          width: "21%",
          minViewport: "wide",
          cell: (service) => <ServiceEndpoints services={[service]} />,
        },
        {
          title: "Updated",
          width: "108px",
          minViewport: "wide",
          sortKey: (service) => -service.updated,
          cell: (service) => <RelativeTime at={service.updated} />,
        },
      ]}
    />
  );
}
