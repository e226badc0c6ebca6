import { sendJson } from "../api";
import type { Health } from "../health";
import { services, stacks } from "../live";
import { PREVIEWS_PATH, type Preview, previews } from "../previews/store";
import { pageUrl } from "../router";
import { canCall } from "../session";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { matchesSearch } from "../ui/search-field";
import { Status } from "../ui/status";
import { type Column, Table } from "../ui/table";
import { formatDuration, now } from "../ui/time";
import { runWithToast } from "../ui/toast";
import { summarizeStack } from "./list";

/** Removes a preview by its ID, so that a dialog that was left open cannot remove a newer one with the same name. */
export async function removePreview({ ID, Name }: Preview): Promise<boolean> {
  const text = "This permanently deletes its services, volumes, variables and images.";
  const title = `Remove preview ${Name}?`;
  if (!(await askConfirmation({ title, text, action: "Remove", danger: true }))) return false;
  const isAccepted = await runWithToast(() => sendJson("DELETE", `${PREVIEWS_PATH}/${ID}`), `Removing ${Name}.`);
  return isAccepted;
}

function summarizePreview({ Name, State, IsRemoving, RemovalBlockers }: Preview): Pick<Health, "tone" | "label"> {
  if (IsRemoving && RemovalBlockers.length) return { tone: "warn", label: "removal blocked" };
  if (IsRemoving) return { tone: "busy", label: "removing" };
  // The services are healthy in these states, but do not run the last push.
  if (State === "rolled back" || State === "failed") return { tone: "warn", label: State };
  const stack = stacks.value.get(Name);
  if (!stack) return { tone: "off", label: "not deployed" };
  const members = [...services.value.values()].filter((service) => service.stack === Name);
  return summarizeStack(stack, members);
}

function PreviewStatus({ preview }: { preview: Preview }) {
  const { tone, label } = summarizePreview(preview);
  return <Status tone={tone}>{label}</Status>;
}

function Expiry({ at }: { at: string }) {
  const date = new Date(at);
  const seconds = date.getTime() / 1000 - now.value;
  return (
    <time dateTime={at} title={date.toLocaleString()}>
      {seconds > 0 ? `in ${formatDuration(seconds)}` : "expired"}
    </time>
  );
}

function Links({ urls }: { urls: string[] }) {
  return (
    <span class="endpoints">
      {urls.map((url) => (
        <a key={url} href={url} target="_blank" rel="noreferrer" title={url}>
          {url.replace("https://", "")}
        </a>
      ))}
    </span>
  );
}

const COLUMNS: Column<Preview>[] = [
  {
    title: "Preview",
    sortKey: ({ Name }) => Name,
    cell: ({ Name }) => (stacks.value.has(Name) ? <a href={pageUrl("stacks", Name)}>{Name}</a> : Name),
  },
  {
    title: "State",
    cell: (preview) => <PreviewStatus preview={preview} />,
    reason: ({ RemovalBlockers }) => RemovalBlockers.join("; "),
  },
  { title: "Group", width: "11%", minViewport: "wide", sortKey: ({ Group }) => Group, cell: ({ Group }) => Group },
  { title: "URL", width: "26%", minViewport: "half", cell: ({ URLs }) => <Links urls={URLs} /> },
  {
    title: "Commit",
    width: "96px",
    minViewport: "wide",
    cell: ({ Commit }) => (
      <span class="mono" title={Commit}>
        {Commit.slice(0, 8) || "–"}
      </span>
    ),
  },
  {
    title: "Expires",
    width: "100px",
    minViewport: "half",
    sortKey: ({ ExpiresAt }) => Date.parse(ExpiresAt),
    cell: ({ ExpiresAt }) => <Expiry at={ExpiresAt} />,
  },
];

const ACTION_COLUMN: Column<Preview> = {
  title: "Actions",
  width: "108px",
  cell: (preview) => (
    <ActionButton
      class="small destructive"
      aria-label={`Remove ${preview.Name}`}
      disabled={preview.IsRemoving}
      onClick={() => removePreview(preview)}
    >
      Remove
    </ActionButton>
  ),
};

export function PreviewSection({ search }: { search: string }) {
  if (!previews.value.length) return null;
  const canRemove = canCall("DELETE /shoal/v1/cluster/previews/{name}");
  return (
    <section class="stacks-previews">
      <div class="section-header">
        <h2>Previews</h2>
      </div>
      <Table
        label="Previews"
        rows={previews.value.filter(({ Name, Commit }) => matchesSearch(search, Name, Commit))}
        rowKey={({ ID }) => ID}
        columns={canRemove ? [...COLUMNS, ACTION_COLUMN] : COLUMNS}
      />
    </section>
  );
}
