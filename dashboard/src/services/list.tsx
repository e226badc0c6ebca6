import { health } from "../live";
import { link } from "../router";
import type { Service } from "../state";
import { matches } from "../ui/filter";
import { Reasoned } from "../ui/mark";
import { RANK, byName } from "../ui/order";
import { Table } from "../ui/table";
import { Ago } from "../ui/time";
import { plainImage } from "./fields";
import { Places } from "./places";

/** Renders a table of services, unhealthy ones first. */
export function ServiceTable({ of, search = "" }: { of: readonly Service[]; search?: string }) {
  const state = (service: Service) => health.value.get(service.id)!;
  const rows = of
    .filter((service) => matches(search, service.name, service.image, ...service.ports, ...(service.urls ?? [])))
    .sort((a, b) => RANK[state(a).tone] - RANK[state(b).tone] || byName(a.name, b.name));
  return (
    <Table
      label="Services"
      rows={rows}
      id={(service) => service.id}
      columns={[
        {
          title: "Service",
          width: "26%",
          by: (service) => service.name,
          cell: (service) => <a href={link("services", service.id)}>{service.name}</a>,
        },
        {
          title: "State",
          by: (service) => RANK[state(service).tone],
          cell: (service) => <Reasoned {...state(service)} />,
        },
        {
          title: "Tasks",
          width: "76px",
          figure: true,
          by: (service) => state(service).wanted,
          cell: (service) => `${state(service).running}/${state(service).wanted}`,
        },
        {
          title: "Image",
          width: "20%",
          show: "wide",
          by: (service) => service.image,
          cell: (service) => <span title={service.image}>{plainImage(service.image)}</span>,
        },
        { title: "Reached at", width: "16%", show: "wide", cell: (service) => <Places of={service} /> },
        {
          title: "Updated",
          width: "84px",
          show: "wide",
          by: (service) => -service.updated,
          cell: (service) => <Ago at={service.updated} />,
        },
      ]}
    />
  );
}
