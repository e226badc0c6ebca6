import { useEffect, useRef, useState } from "preact/hooks";
import { ApprovalWarning } from "../stacks/approval-warning";
import { Checkbox } from "../ui/checkbox";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { TextField } from "../ui/field";
import { nameFields } from "../ui/flags";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import {
  type EnvImportResult,
  type EnvSource,
  type EnvUpload,
  importCommand,
  readUpload,
  sendUpload,
} from "./env-import";
import { EnvSourceFields } from "./env-source-fields";
import "./variables.css";

const FLAGS = { "--as": "Stands in for" };

interface Props {
  stack: string;
  onSaved: (result: EnvImportResult) => void;
  onClose: () => void;
}

interface Preview {
  source: EnvSource;
  upload: EnvUpload;
  result: EnvImportResult;
}

/** Imports a pasted or uploaded env file. It saves only the bytes whose changes it has shown. */
export function ImportEnvDialog({ stack, onSaved, onClose }: Props) {
  const [source, setSource] = useState<EnvSource>({ text: "", file: null, standsInFor: "", isRaw: false });
  const [lastPreview, setLastPreview] = useState<Preview | null>(null);
  const preview = lastPreview?.source === source ? lastPreview : null;
  const edit = (change: Partial<EnvSource>): void => setSource((current) => ({ ...current, ...change }));

  const loadPreview = async (): Promise<void> => {
    const upload = await readUpload(source);
    const result = await sendUpload(stack, upload, true);
    setLastPreview({ source, upload, result });
  };
  const save = async (upload: EnvUpload): Promise<void> => {
    const result = await sendUpload(stack, upload, false);
    toast(`Stored the variables of ${stack}.`);
    onClose();
    onSaved(result);
  };
  return (
    <Dialog title="Import an env file" onClose={onClose}>
      <Form
        flags={FLAGS}
        action={preview ? "Save" : "Preview"}
        canSubmit={Boolean(source.file || source.text.trim())}
        submit={() => (preview ? save(preview.upload) : loadPreview())}
        onCancel={onClose}
      >
        <ApprovalWarning stack={stack} />
        <EnvSourceFields name="Content" source={source} onChange={edit} />
        <TextField
          name="As"
          label={FLAGS["--as"]}
          hint="The project's env file that this one replaces, such as app.env. An upload is matched by its name."
          value={source.standsInFor}
          onInput={(standsInFor) => edit({ standsInFor })}
        />
        <Checkbox
          label="Read quotes and $ literally (format: raw)"
          checked={source.isRaw}
          onChange={(isRaw) => edit({ isRaw })}
        />
        <EquivalentCommand lines={[importCommand(stack, source)]} />
        {source.isRaw && (
          <p class="hint">Run the command in a checkout, where it finds the format in the compose file.</p>
        )}
        {preview && <Changes result={preview.result} />}
      </Form>
    </Dialog>
  );
}

/** Takes the focus, which scrolls it into view and keeps a repeated Enter from saving. */
function Changes({ result }: { result: EnvImportResult }) {
  const element = useRef<HTMLElement>(null);
  useEffect(() => element.current?.focus(), [result]);
  return (
    <section ref={element} class="variables-changes" aria-label="Changes" tabIndex={-1}>
      <Names title="Added" names={result.Added} />
      <Names title="Changed" names={result.Changed} />
      <Names title="Unchanged" names={result.Unchanged} />
      {result.Notes.map((note) => (
        <p key={note}>{nameFields(note, FLAGS)}</p>
      ))}
      <p class="hint">Other stored variables are kept. Saving restarts no service.</p>
    </section>
  );
}

function Names({ title, names }: { title: string; names: string[] }) {
  if (!names.length) return null;
  return (
    <div>
      <strong>
        {title} ({names.length})
      </strong>
      <ul class="variables-names mono" aria-label={title}>
        {names.map((name) => (
          <li key={name}>{name}</li>
        ))}
      </ul>
    </div>
  );
}
