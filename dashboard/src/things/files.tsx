/**
 * Pages for secrets and configs, the files that managers store for services. Secret contents are never displayed again.
 */
import { useState } from "preact/hooks";
import { send } from "../api";
import { labels } from "../services/codecs";
import { may, session } from "../session";
import { Dialog } from "../ui/dialog";
import { Form } from "../ui/form";
import { useLoaded } from "../ui/load";
import { Ago } from "../ui/time";
import { toast } from "../ui/toast";
import type { Column } from "../ui/table";
import { type Thing, Things } from "./index";
import { STACK } from "./users";

interface Told {
  ID: string;
  CreatedAt: string;
  Spec: { Name: string; Labels?: Record<string, string>; Data?: string };
}

interface File extends Thing {
  created: number;
  data: string; // base64
}

export function Files({ kind }: { kind: "secrets" | "configs" }) {
  const [found, trouble, again] = useLoaded<Told[]>(`/${kind}`);
  const [shown, setShown] = useState<File | null>(null);
  const one = kind.slice(0, -1);
  const things = found?.map(({ ID, CreatedAt, Spec }): File => ({
    id: ID,
    name: Spec.Name,
    created: Date.parse(CreatedAt) / 1000,
    data: Spec.Data ?? "",
    fixed: !may(Spec.Labels?.[STACK]),
  }));
  const content: Column<File> = {
    title: "Content",
    width: "84px",
    cell: (file) => (
      <button class="small" aria-label={`Show ${file.name}`} onClick={() => setShown(file)}>
        Show
      </button>
    ),
  };
  return (
    <>
      <Things
        kind={kind}
        one={one}
        things={things ?? null}
        trouble={trouble}
        again={again}
        loss={`Its content is lost. A stack that needs the ${one} makes it again with its next deploy.`}
        columns={[
          ...(kind === "configs" ? [content] : []),
          {
            title: "Created",
            width: "84px",
            show: "half",
            by: ({ created }) => -created,
            cell: ({ created }) => <Ago at={created} />,
          },
        ]}
        create={(close) => <Create kind={kind} one={one} onClose={close} />}
      />
      {shown && (
        <Dialog wide title={shown.name} onClose={() => setShown(null)}>
          <pre class="things-content" tabIndex={0}>
            {new TextDecoder().decode(bytesOf(shown.data))}
          </pre>
        </Dialog>
      )}
    </>
  );
}

const bytesOf = (base64: string): Uint8Array => Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));

function base64(bytes: Uint8Array): string {
  let text = "";
  for (const byte of bytes) text += String.fromCharCode(byte);
  return btoa(text);
}

function Create({ kind, one, onClose }: { kind: string; one: string; onClose: () => void }) {
  const [name, setName] = useState("");
  const [text, setText] = useState("");
  const [file, setFile] = useState<globalThis.File | null>(null);
  const [marks, setMarks] = useState("");
  const user = session.value?.user;
  const [stack, setStack] = useState(user?.role === "deploy" ? (user.stacks[0] ?? "") : "");
  const submit = async (): Promise<void> => {
    const bytes = file ? new Uint8Array(await file.arrayBuffer()) : new TextEncoder().encode(text);
    const Labels = { ...labels.read(marks, undefined), ...(stack && { [STACK]: stack }) };
    await send("POST", `/${kind}/create`, { Name: name, Data: base64(bytes), Labels });
    toast(`${name} is there.`);
    onClose();
  };
  return (
    <Dialog title={`Create a ${one}`} onClose={onClose}>
      <Form action="Create" ready={Boolean(name && (file ?? text))} submit={submit} onCancel={onClose}>
        <label>
          Name
          <input required autoFocus value={name} onInput={(event) => setName(event.currentTarget.value.trim())} />
        </label>
        {user?.role === "deploy" && (
          <label>
            Stack
            <select value={stack} onChange={(event) => setStack(event.currentTarget.value)}>
              {user.stacks.map((name) => (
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
          Or a file
          <input type="file" onChange={(event) => setFile(event.currentTarget.files?.[0] ?? null)} />
        </label>
        <label>
          Labels
          <textarea
            rows={1}
            placeholder="name=value"
            value={marks}
            onInput={(event) => setMarks(event.currentTarget.value)}
          />
        </label>
        {kind === "secrets" && <p class="hint">Nobody can read it again here: only its services get it.</p>}
      </Form>
    </Dialog>
  );
}
