import { healthByService } from "../live";
import { pageUrl } from "../router";
import type { Service } from "../state";
import { matchesSearch } from "../ui/search-field";
import { StatusWithReason } from "../ui/status";
import { TONE_RANK, compareNames } from "../ui/order";
import { Table } from "../ui/table";
import { RelativeTime } from "../ui/time";
import { stripDigest } from "./fields";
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
          width: "26%",
          sortKey: (service) => service.name,
          cell: (service) => <a href={pageUrl("services", service.id)}>{service.name}</a>,
        },
        {
          title: "State",
          sortKey: (service) => TONE_RANK[healthOf(service).tone],
          cell: (service) => <StatusWithReason {...healthOf(service)} />,
        },
        {
          title: "Tasks",
          width: "76px",
          numeric: true,
          sortKey: (service) => healthOf(service).desired,
          cell: (service) => `${healthOf(service).running}/${healthOf(service).desired}`,
        },
        {
          title: "Image",
          width: "20%",
          minViewport: "wide",
          sortKey: (service) => service.image,
          cell: (service) => <span title={service.image}>{stripDigest(service.image)}</span>,
        },
        {
          title: "Endpoints",
          width: "16%",
          minViewport: "wide",
          cell: (service) => <ServiceEndpoints service={service} />,
        },
        {
          title: "Updated",
          width: "84px",
          minViewport: "wide",
          sortKey: (service) => -service.updated,
          cell: (service) => <RelativeTime at={service.updated} />,
        },
      ]}
    />
  );
}
