import { type PageProps, pageUrl } from "../router";
import { EmptyState } from "../ui/empty-state";
import { SearchField, matchesSearch, searchText } from "../ui/search-field";
import { LoadingPage } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { useEvents, useLoader } from "../ui/data-hooks";
import { Status } from "../ui/status";
import { Notice } from "../ui/notice";
import { TONE_RANK, compareNames } from "../ui/order";
import { Table } from "../ui/table";
import { formatCount } from "../ui/units";
import { ContainerDetail } from "./detail";
import { type Container, listContainers, containerTone } from "./requests";

export default function Containers({ segments: [id] }: PageProps) {
  const [listing, error, reload] = useLoader("containers", listContainers);
  useEvents(["container"], reload);
  if (error) return <LoadError reason={error} />;
  if (!listing) return <LoadingPage title="Containers" />;
  const selected = id && listing.containers.find((container) => container.id === id || container.name === id);
  if (selected) return <ContainerDetail key={selected.id} container={selected} reload={reload} />;
  return (
    <>
      <PageHeader
        title="Containers"
        note={<span class="hint">{formatCount(listing.containers.length, "container")}</span>}
      >
        <SearchField label="Search containers" />
      </PageHeader>
      {listing.warnings.map((text) => (
        <Notice key={text} tone="warn">
          {text}
        </Notice>
      ))}
      {id && <EmptyState title="Container not found" />}
      {listing.containers.length ? (
        <ContainerTable containers={listing.containers} />
      ) : (
        <EmptyState title="No standalone containers" />
      )}
      <p class="hint">
        This page lists the containers of <code>docker run</code> and <code>docker compose</code> on this node, and on
        nodes that run <code>shoald --managers-reach all</code>. Other nodes do not share theirs.
      </p>
    </>
  );
}

function LoadError({ reason }: { reason: string }) {
  return (
    <>
      <PageHeader title="Containers" />
      <EmptyState title="Failed to load containers">{reason}</EmptyState>
    </>
  );
}

function ContainerTable({ containers }: { containers: readonly Container[] }) {
  const rows = containers
    .filter(({ name, image, node, status, project }) => matchesSearch(searchText(), name, image, node, status, project))
    .sort((a, b) => TONE_RANK[containerTone(a)] - TONE_RANK[containerTone(b)] || compareNames(a.name, b.name));
  return (
    <Table
      label="Containers"
      rows={rows}
      rowKey={({ id }) => id}
      columns={[
        {
          title: "Container",
          width: "26%",
          sortKey: ({ name }) => name,
          cell: ({ id, name }) => <a href={pageUrl("containers", id)}>{name}</a>,
        },
        {
          title: "State",
          sortKey: (container) => TONE_RANK[containerTone(container)],
          cell: (container) => <Status tone={containerTone(container)}>{container.status || container.state}</Status>,
        },
        { title: "Node", width: "18%", minViewport: "half", sortKey: ({ node }) => node, cell: ({ node }) => node },
        {
          title: "Image",
          width: "24%",
          minViewport: "wide",
          sortKey: ({ image }) => image,
          cell: ({ image }) => <span title={image}>{image}</span>,
        },
        { title: "Ports", width: "12%", minViewport: "wide", cell: ({ ports }) => ports.join(", ") },
      ]}
    />
  );
}
