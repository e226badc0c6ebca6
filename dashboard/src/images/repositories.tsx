import { useState } from "preact/hooks";
import { send } from "../api";
import { link } from "../router";
import { ask } from "../ui/dialog";
import { Empty } from "../ui/empty";
import { Head } from "../ui/head";
import { Mark } from "../ui/mark";
import { Table } from "../ui/table";
import { act } from "../ui/toast";
import { count, size } from "../ui/units";
import "./images.css";
import { useLoaded } from "../ui/load";
import type { Collected, Usage } from "./registry";

const GRACE = 3600; // seconds; protects data uploaded by pushes in progress

export function Repositories() {
  const [usage, trouble, again] = useLoaded<Usage>("/shoal/v1/registry/usage");
  const [text, setText] = useState("");
  const rows = (usage?.repositories ?? []).filter((one) => one.name.toLowerCase().includes(text.toLowerCase()));

  const free = async (): Promise<void> => {
    let untagged = false;
    const text = (
      <>
        <p>
          Layers that no image of the registry has any more are removed from all nodes, but for those of the last hour.
        </p>
        <label class="inline images-also">
          <input type="checkbox" onChange={(event) => (untagged = event.currentTarget.checked)} />
          Also images without a tag that no service uses
        </label>
      </>
    );
    if (!(await ask({ title: "Free space?", text, action: "Remove" }))) return;
    await act(
      () => send<Collected>("POST", "/shoal/v1/registry/collect", { grace: GRACE, untagged }),
      (told) => `Removed ${count(told.manifests, "image")} and ${count(told.blobs, "layer")}: ${size(told.size)}.`,
    );
    await again();
  };
  return (
    <>
      <Head title="Images">
        <button onClick={() => void again()}>Look again</button>
        <button disabled={!usage?.repositories.length} onClick={() => void free()}>
          Free space
        </button>
      </Head>
      {trouble ? (
        <Empty title="The registry could not be read">{trouble}</Empty>
      ) : !usage ? null : !usage.repositories.length ? (
        <Empty title="The cluster's registry is empty">
          <code>shoal up</code> puts the images there that it builds; <code>docker push localhost:5000/NAME</code> does
          so too.
        </Empty>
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
            <p class="hint">{summary(usage)}</p>
          </div>
          {usage.thin > 0 && <Mark tone="warn">{count(usage.thin, "layer")} on fewer nodes than wanted</Mark>}
          <Table
            label="Repositories"
            rows={rows}
            id={(one) => one.name}
            columns={[
              {
                title: "Repository",
                by: (one) => one.name,
                cell: (one) => <a href={link("images", one.name)}>{one.name}</a>,
              },
              { title: "Tags", by: (one) => one.tags, cell: (one) => one.tags, width: "80px", figure: true },
              { title: "Size", by: (one) => one.size, cell: (one) => size(one.size), width: "100px", figure: true },
            ]}
          />
          <h2 class="images-part">Nodes that keep them</h2>
          <Table
            label="Nodes"
            rows={usage.nodes}
            id={(one) => one.id}
            columns={[
              {
                title: "Node",
                by: (one) => one.hostname,
                cell: (one) => <a href={link("nodes", one.id)}>{one.hostname || one.id}</a>,
              },
              {
                title: "Layers",
                by: (one) => one.blobs,
                cell: (one) => one.blobs,
                width: "80px",
                figure: true,
                show: "half",
              },
              {
                title: "To come",
                by: (one) => one.waiting,
                cell: (one) => one.waiting,
                width: "90px",
                figure: true,
                show: "half",
              },
              { title: "Size", by: (one) => one.size, cell: (one) => size(one.size), width: "100px", figure: true },
            ]}
          />
        </>
      )}
    </>
  );
}

function summary({ size: bytes, config, idle }: Usage): string {
  const copies = config.Copies === 1 ? "one copy" : `${config.Copies} copies`;
  return `${size(bytes)}, ${copies} of each layer${idle ? `; ${size(idle)} that no image names` : ""}`;
}
