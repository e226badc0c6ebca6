import { connection, services } from "../live";
import { type PageProps, pageUrl } from "../router";
import { canCall } from "../session";
import { EmptyState } from "../ui/empty-state";
import { SearchField, searchText } from "../ui/search-field";
import { LoadingPage } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { formatCount } from "../ui/units";
import { ServiceDetail } from "./detail";
import { ServiceTable } from "./list";
import "./services.css";

export default function Services({ segments: [id] }: PageProps) {
  if (connection.value.state === "waiting") return <LoadingPage title="Services" />;
  const service = id === undefined ? undefined : services.value.get(id);
  if (service) return <ServiceDetail key={service.id} service={service} />;
  return (
    <>
      <PageHeader title="Services" note={<span class="hint">{formatCount(services.value.size, "service")}</span>}>
        <SearchField label="Search services" />
      </PageHeader>
      {id !== undefined && <EmptyState title="Service not found" />}
      {services.value.size ? (
        <ServiceTable services={[...services.value.values()]} search={searchText()} />
      ) : (
        <EmptyState title="No services yet">
          {canCall("POST /dashboard/project") && (
            <a class="button primary" href={pageUrl("deploy")}>
              Deploy a compose file
            </a>
          )}
        </EmptyState>
      )}
    </>
  );
}
