import type { ComponentChildren } from "preact";
import { useContext, useId } from "preact/hooks";
import { FormErrorContext } from "./form";

interface FieldProps {
  /** The name by which errors refer to the field, usually that of the request field. */
  name: string;
  label: string;
  hint?: ComponentChildren;
}

interface ControlProps {
  id: string;
  "data-field": string;
  "aria-invalid": boolean;
  "aria-describedby": string;
}

/** Renders a control with its label, its hint and the form's error, if that names this field. */
export function Field({
  name,
  label,
  hint,
  children,
}: FieldProps & { children: (control: ControlProps) => ComponentChildren }) {
  const id = useId();
  const error = useContext(FormErrorContext);
  const isInvalid = error?.field === name;
  return (
    <div class="field">
      <label for={id}>{label}</label>
      {children({ id, "data-field": name, "aria-invalid": isInvalid, "aria-describedby": `${id}-error ${id}-hint` })}
      {isInvalid && (
        <p id={`${id}-error`} class="error-text" role="alert">
          {error.message}
        </p>
      )}
      {hint && (
        <p id={`${id}-hint`} class="hint">
          {hint}
        </p>
      )}
    </div>
  );
}

interface TextFieldProps extends FieldProps {
  value: string;
  onInput: (value: string) => void;
  placeholder?: string;
  secret?: boolean;
  multiline?: boolean;
}

/** Renders a field for literal text. Spell checking is off, because a browser may send the text to a service for it. */
export function TextField({
  value,
  onInput,
  placeholder = "",
  secret = false,
  multiline = false,
  ...field
}: TextFieldProps) {
  const attributes = {
    value,
    placeholder,
    spellcheck: false,
    autoCorrect: "off",
    autocapitalize: "off" as const,
    onInput: (event: { currentTarget: { value: string } }) => onInput(event.currentTarget.value),
  };
  const renderControl = (control: ControlProps) => {
    if (multiline) return <textarea {...control} {...attributes} autocomplete="off" rows={6} />;
    if (secret) return <input {...control} {...attributes} autocomplete="new-password" type="password" />;
    return <input {...control} {...attributes} autocomplete="off" />;
  };
  return <Field {...field}>{renderControl}</Field>;
}

interface SelectFieldProps extends FieldProps {
  value: string;
  onChange: (value: string) => void;
  options: readonly (readonly [value: string, title: string])[];
}

export function SelectField({ value, onChange, options, ...field }: SelectFieldProps) {
  return (
    <Field {...field}>
      {(control) => (
        <select {...control} value={value} onChange={(event) => onChange(event.currentTarget.value)}>
          {options.map(([option, title]) => (
            <option key={option} value={option}>
              {title}
            </option>
          ))}
        </select>
      )}
    </Field>
  );
}
