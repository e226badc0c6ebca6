import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { pageUrl } from "../router";
import { canCall } from "../session";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { Table } from "../ui/table";
import { runWithToast } from "../ui/toast";
import { formatCount, formatBytes } from "../ui/units";
import "./images.css";
import { useFetch } from "../ui/data-hooks";
import type { GarbageCollectionResult, RegistryUsage } from "./registry";

const GC_GRACE_SECONDS = 3600; // seconds; protects data uploaded by pushes in progress

export function Repositories() {
  const [usage, error, reload] = useFetch<RegistryUsage>("/shoal/v1/registry/usage");
  const [text, setText] = useState("");
  const rows = (usage?.repositories ?? []).filter((repository) =>
    repository.name.toLowerCase().includes(text.toLowerCase()),
  );

  const collectGarbage = async (): Promise<void> => {
    let untagged = false;
    const text = (
      <>
        <p>Layers that no image references are removed from all nodes. Layers pushed in the last hour are kept.</p>
        <label class="inline images-option">
          <input type="checkbox" onChange={(event) => (untagged = event.currentTarget.checked)} />
          Also remove untagged images that no service uses
        </label>
      </>
    );
    if (!(await askConfirmation({ title: "Prune the registry?", text, action: "Remove", danger: true }))) return;
    await runWithToast(
      () =>
        sendJson<GarbageCollectionResult>("POST", "/shoal/v1/registry/collect", { grace: GC_GRACE_SECONDS, untagged }),
      (removed) =>
        `Removed ${formatCount(removed.manifests, "image")} and ${formatCount(removed.blobs, "layer")}: ${formatBytes(removed.size)}.`,
    );
    await reload();
  };
  return (
    <>
      <PageHeader title="Images">
        {canCall("POST /shoal/v1/registry/collect") && (
          <ActionButton class="destructive" disabled={!usage?.repositories.length} onClick={collectGarbage}>
            Prune
          </ActionButton>
        )}
      </PageHeader>
      {error ? (
        <EmptyState title="Failed to load the registry">{error}</EmptyState>
      ) : !usage ? (
        <Loading />
      ) : !usage.repositories.length ? (
        <EmptyState title="The cluster's registry is empty">
          <code>shoal up</code> pushes the images that it builds here. You can also run{" "}
          <code>docker push localhost:5000/NAME</code>.
        </EmptyState>
      ) : (
        <>
          <div class="images-tools">
            <input
              type="search"
              placeholder="Search"
              aria-label="Search repositories"
              value={text}
              onInput={(event) => setText(event.currentTarget.value)}
            />
            <p class="hint">{summarizeUsage(usage)}</p>
          </div>
          {usage.thin > 0 && <Status tone="warn">{formatCount(usage.thin, "layer")} under-replicated</Status>}
          <Table
            label="Repositories"
            rows={rows}
            rowKey={(repository) => repository.name}
            columns={[
              {
                title: "Repository",
                sortKey: (repository) => repository.name,
                cell: (repository) => <a href={pageUrl("images", repository.name)}>{repository.name}</a>,
              },
              {
                title: "Tags",
                sortKey: (repository) => repository.tags,
                cell: (repository) => repository.tags,
                width: "80px",
                numeric: true,
              },
              {
                title: "Size",
                sortKey: (repository) => repository.size,
                cell: (repository) => formatBytes(repository.size),
                width: "100px",
                numeric: true,
              },
            ]}
          />
          <h2 class="images-heading">Storage nodes</h2>
          <Table
            label="Nodes"
            rows={usage.nodes}
            rowKey={(node) => node.id}
            columns={[
              {
                title: "Node",
                sortKey: (node) => node.hostname,
                cell: (node) => <a href={pageUrl("nodes", node.id)}>{node.hostname || node.id}</a>,
              },
              {
                title: "Layers",
                sortKey: (node) => node.blobs,
                cell: (node) => node.blobs,
                width: "80px",
                numeric: true,
                minViewport: "half",
              },
              {
                title: "Pending",
                sortKey: (node) => node.waiting,
                cell: (node) => node.waiting,
                width: "90px",
                numeric: true,
                minViewport: "half",
              },
              {
                title: "Size",
                sortKey: (node) => node.size,
                cell: (node) => formatBytes(node.size),
                width: "100px",
                numeric: true,
              },
            ]}
          />
        </>
      )}
    </>
  );
}

function summarizeUsage({ size: bytes, config, nodes, idle }: RegistryUsage): string {
  const copies = formatCount(Math.min(config.Copies, nodes.length), "replica"); // a node holds at most one
  return `${formatBytes(bytes)}, ${copies} of each layer${idle ? `; ${formatBytes(idle)} unreferenced` : ""}`;
}
