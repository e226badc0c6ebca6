/**
 * Pages for secrets and configs, the files that managers store for services. Secret contents are never displayed again.
 */
import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { labelsCodec } from "../services/codecs";
import { canManage, grantedStacks, session } from "../session";
import { encodeBase64 } from "../ui/base64";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { useFetch } from "../ui/data-hooks";
import { RelativeTime } from "../ui/time";
import { toast } from "../ui/toast";
import type { Column } from "../ui/table";
import { MASK } from "../variables/masking";
import { type Resource, ResourceList } from "./index";
import { STACK_LABEL } from "./consumers";

interface FileSummary {
  ID: string;
  CreatedAt: string;
  Spec: { Name: string; Labels?: Record<string, string>; Data?: string };
}

interface StoredFile extends Resource {
  created: number;
  data: string; // base64
}

export function StoredFileList({ kind }: { kind: "secrets" | "configs" }) {
  const [summaries, error, reload] = useFetch<FileSummary[]>(`/${kind}`);
  const [viewed, setViewed] = useState<StoredFile | null>(null);
  const singular = kind.slice(0, -1);
  const files = summaries?.map(({ ID, CreatedAt, Spec }): StoredFile => ({
    id: ID,
    name: Spec.Name,
    created: Date.parse(CreatedAt) / 1000,
    data: Spec.Data ?? "",
    isProtected: !canManage(Spec.Labels?.[STACK_LABEL]),
  }));
  const contentColumn: Column<StoredFile> = {
    title: "Content",
    width: "84px",
    cell: (file) => (
      <button class="small" aria-label={`Show ${file.name}`} onClick={() => setViewed(file)}>
        Show
      </button>
    ),
  };
  return (
    <>
      <ResourceList
        kind={kind}
        singular={singular}
        resources={files ?? null}
        error={error}
        reload={reload}
        removalWarning={`The content will be deleted. A stack that defines this ${singular} recreates it on its next deployment.`}
        columns={[
          ...(kind === "configs" && !files?.some(({ data }) => data === MASK) ? [contentColumn] : []),
          {
            title: "Created",
            width: "108px",
            minViewport: "half",
            sortKey: ({ created }) => -created,
            cell: ({ created }) => <RelativeTime at={created} />,
          },
        ]}
        renderCreateDialog={(close) => <CreateFileDialog kind={kind} singular={singular} onClose={close} />}
      />
      {viewed && (
        <Dialog wide title={viewed.name} onClose={() => setViewed(null)}>
          <pre class="resources-content" tabIndex={0}>
            {new TextDecoder().decode(decodeBase64(viewed.data))}
          </pre>
        </Dialog>
      )}
    </>
  );
}

const decodeBase64 = (encoded: string): Uint8Array => Uint8Array.from(atob(encoded), (char) => char.charCodeAt(0));

function CreateFileDialog({ kind, singular, onClose }: { kind: string; singular: string; onClose: () => void }) {
  const [name, setName] = useState("");
  const [text, setText] = useState("");
  const [file, setFile] = useState<globalThis.File | null>(null);
  const [labelText, setLabelText] = useState("");
  const user = session.value?.user;
  const [stack, setStack] = useState(user?.role === "deploy" ? (grantedStacks()[0] ?? "") : "");
  const submit = async (): Promise<void> => {
    const bytes = file ? new Uint8Array(await file.arrayBuffer()) : new TextEncoder().encode(text);
    const Labels = { ...labelsCodec.parse(labelText, undefined), ...(stack && { [STACK_LABEL]: stack }) };
    await sendJson("POST", `/${kind}/create`, { Name: name, Data: encodeBase64(bytes), Labels });
    toast(`Created ${name}.`);
    onClose();
  };
  return (
    <Dialog title={`Create a ${singular}`} onClose={onClose}>
      <Form action="Create" canSubmit={Boolean(name && (file ?? text))} submit={submit} onCancel={onClose}>
        <label>
          Name
          <input required autoFocus value={name} onInput={(event) => setName(event.currentTarget.value.trim())} />
        </label>
        {user?.role === "deploy" && (
          <label>
            Stack
            <select value={stack} onChange={(event) => setStack(event.currentTarget.value)}>
              {grantedStacks().map((name) => (
                <option key={name}>{name}</option>
              ))}
            </select>
          </label>
        )}
        <label>
          Content
          <textarea
            rows={5}
            spellcheck={false}
            disabled={Boolean(file)}
            value={text}
            onInput={(event) => setText(event.currentTarget.value)}
          />
        </label>
        <label>
          Or upload a file
          <input type="file" onChange={(event) => setFile(event.currentTarget.files?.[0] ?? null)} />
        </label>
        <label>
          Labels
          <textarea
            rows={1}
            placeholder="name=value"
            value={labelText}
            onInput={(event) => setLabelText(event.currentTarget.value)}
          />
        </label>
        {kind === "secrets" && (
          <p class="hint">The value cannot be viewed after creation. Only services that use the secret can read it.</p>
        )}
      </Form>
    </Dialog>
  );
}
