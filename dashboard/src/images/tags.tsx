import { getJson, sendJson } from "../api";
import { type Reference, referenceConsumer, referencesPath } from "../resources/consumers";
import { pageUrl } from "../router";
import { canCall } from "../session";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { EmptyState } from "../ui/empty-state";
import { PageHeader } from "../ui/page-header";
import { Table } from "../ui/table";
import { RelativeTime } from "../ui/time";
import { runWithToast } from "../ui/toast";
import { ConsumerList } from "../ui/consumer-list";
import "./images.css";
import { useFetch } from "../ui/data-hooks";
import { type Tag, describeImageLoss, referencesToTag } from "./registry";

/** Lists a repository's tags and the services and stacks that need them. */
export function Tags({ repository }: { repository: string }) {
  const query = new URLSearchParams({ repository });
  const [tags, error, reload] = useFetch<Tag[]>(`/shoal/v1/registry/tags?${query}`);
  const [references] = useFetch<Reference[]>(referencesPath("image"));
  const consumersOf = (tag: Tag) => referencesToTag(references ?? [], repository, tag).map(referenceConsumer);

  const describeRemoval = async (tag: Tag): Promise<{ text: string; harms?: string[]; nameToType?: string }> => {
    const image = new URLSearchParams({ name: `localhost:5000/${repository}:${tag.tag}`, registry: "1" });
    const dependents = await getJson<Reference[]>(`${referencesPath("image")}&${image}`).catch(() =>
      referencesToTag(references ?? [], repository, tag),
    );
    if (dependents.length) return { ...describeImageLoss(dependents), nameToType: tag.tag };
    if (consumersOf(tag).length)
      return { text: "The services that use this image are pinned to its digest, and keep it.", nameToType: tag.tag };
    return { text: "No service uses this tag." };
  };

  const remove = async (tag: Tag): Promise<void> => {
    const title = `Remove ${repository}:${tag.tag}?`;
    const description = await describeRemoval(tag);
    if (!(await askConfirmation({ title, ...description, action: "Remove", danger: true }))) return;
    const params = new URLSearchParams({ repository, reference: tag.tag });
    await runWithToast(
      () => sendJson("DELETE", `/shoal/v1/registry/manifests?${params}`),
      `Removed ${repository}:${tag.tag}.`,
    );
    await reload();
  };
  return (
    <>
      <PageHeader title={repository} breadcrumbs={[{ title: "Images", href: pageUrl("images") }]}></PageHeader>
      {error ? (
        <EmptyState title="Failed to load tags">{error}</EmptyState>
      ) : (
        tags && (
          <Table
            label="Tags"
            rows={tags}
            rowKey={(tag) => tag.tag}
            columns={[
              { title: "Tag", sortKey: (tag) => tag.tag, cell: (tag) => <span title={tag.tag}>{tag.tag}</span> },
              {
                title: "Digest",
                cell: (tag) => <code title={tag.digest}>{tag.digest.replace("sha256:", "").slice(0, 12)}</code>,
                width: "130px",
                minViewport: "half",
              },
              {
                title: "Pushed",
                sortKey: (tag) => Date.parse(tag.at ?? "") || 0,
                cell: (tag) => (tag.at ? <RelativeTime at={Date.parse(tag.at) / 1000} /> : "–"),
                width: "80px",
                minViewport: "half",
              },
              {
                title: "Used by",
                cell: (tag) => <ConsumerList consumers={references && consumersOf(tag)} />,
              },
              {
                title: "",
                cell: (tag) =>
                  canCall("DELETE /shoal/v1/registry/manifests") && (
                    <ActionButton
                      class="small destructive"
                      aria-label={`Remove ${tag.tag}`}
                      onClick={() => remove(tag)}
                    >
                      Remove
                    </ActionButton>
                  ),
                width: "92px",
                numeric: true,
              },
            ]}
          />
        )
      )}
    </>
  );
}
