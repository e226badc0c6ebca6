import { send } from "../api";
import { services } from "../live";
import { link } from "../router";
import { ask } from "../ui/dialog";
import { Empty } from "../ui/empty";
import { Head } from "../ui/head";
import { Table } from "../ui/table";
import { Ago } from "../ui/time";
import { act } from "../ui/toast";
import { Users, userOf } from "../ui/users";
import "./images.css";
import { useLoaded } from "../ui/load";
import { type Tag, users } from "./registry";

/** Lists a repository's tags and the services that run them. */
export function Tags({ repository }: { repository: string }) {
  const query = new URLSearchParams({ repository });
  const [tags, trouble, again] = useLoaded<Tag[]>(`/shoal/v1/registry/tags?${query}`);

  const remove = async (tag: Tag): Promise<void> => {
    const used = users(services.value.values(), repository, tag);
    const text = used.length
      ? `${used.map(({ name }) => name).join(", ")} would not start on nodes that do not have the image yet.`
      : "No service of the cluster runs it.";
    if (!(await ask({ title: `Remove ${repository}:${tag.tag}?`, text, action: "Remove", danger: true }))) return;
    const which = new URLSearchParams({ repository, reference: tag.tag });
    await act(() => send("DELETE", `/shoal/v1/registry/manifests?${which}`), `${repository}:${tag.tag} is removed.`);
    await again();
  };
  return (
    <>
      <Head title={repository} above={[{ title: "Images", href: link("images") }]}>
        <button onClick={() => void again()}>Look again</button>
      </Head>
      {trouble ? (
        <Empty title="The tags could not be read">{trouble}</Empty>
      ) : (
        tags && (
          <Table
            label="Tags"
            rows={tags}
            id={(one) => one.tag}
            columns={[
              { title: "Tag", by: (one) => one.tag, cell: (one) => <span title={one.tag}>{one.tag}</span> },
              {
                title: "Digest",
                cell: (one) => <code title={one.digest}>{one.digest.replace("sha256:", "").slice(0, 12)}</code>,
                width: "130px",
                show: "half",
              },
              {
                title: "Pushed",
                by: (one) => Date.parse(one.at ?? "") || 0,
                cell: (one) => (one.at ? <Ago at={Date.parse(one.at) / 1000} /> : "–"),
                width: "80px",
                show: "half",
              },
              {
                title: "Used by",
                cell: (one) => <Users of={users(services.value.values(), repository, one).map(userOf)} />,
              },
              {
                title: "",
                cell: (one) => (
                  <button class="small" aria-label={`Remove ${one.tag}`} onClick={() => void remove(one)}>
                    Remove
                  </button>
                ),
                width: "92px",
                figure: true,
              },
            ]}
          />
        )
      )}
    </>
  );
}
