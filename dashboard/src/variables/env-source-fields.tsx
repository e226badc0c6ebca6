import { useRef } from "preact/hooks";
import { Field, TextField } from "../ui/field";
import type { EnvSource } from "./env-import";
import "./variables.css";

interface Props {
  /** The field at which the errors in the file appear. */
  name: string;
  source: EnvSource;
  onChange: (change: Partial<EnvSource>) => void;
}

/** Renders the controls with which the user pastes or uploads an env file. */
export function EnvSourceFields({ name, source, onChange }: Props) {
  return (
    <>
      {!source.file && (
        <TextField
          multiline
          name={name}
          label="Paste the file"
          placeholder="NAME=VALUE"
          hint="Values can refer to other lines and to the stack's stored variables."
          value={source.text}
          onInput={(text) => onChange({ text })}
        />
      )}
      <UploadField name={name} file={source.file} onChange={(file) => onChange({ file })} />
    </>
  );
}

interface UploadProps {
  name: string;
  file: File | null;
  onChange: (file: File | null) => void;
}

function UploadField({ name, file, onChange }: UploadProps) {
  const input = useRef<HTMLInputElement>(null);
  const remove = (): void => {
    if (input.current) input.current.value = "";
    input.current?.focus();
    onChange(null);
  };
  return (
    <Field name={file ? name : "Upload"} label={file ? "File to upload" : "Or upload it"}>
      {(control) => (
        <div class="variables-upload">
          <input
            {...control}
            ref={input}
            type="file"
            onChange={(event) => onChange(event.currentTarget.files?.[0] ?? null)}
          />
          {file && (
            <button type="button" onClick={remove}>
              Remove
            </button>
          )}
        </div>
      )}
    </Field>
  );
}
