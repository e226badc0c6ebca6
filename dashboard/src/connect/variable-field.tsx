import { Field } from "../ui/field";

const MAX_ROWS = 6;

interface Props {
  variable: string;
  hint: string;
  isMasked: boolean;
  value: string;
  onInput: (value: string) => void;
}

/** Enter submits the form, as in any other field. Shift+Enter starts a new line. */
function submitOnEnter(event: KeyboardEvent & { currentTarget: HTMLTextAreaElement }): void {
  if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
  event.preventDefault();
  event.currentTarget.form?.querySelector<HTMLElement>("button.primary")?.click(); // no effect while it is disabled
}

/** Renders a text area, because a password input would drop the line breaks of a pasted key. */
export function VariableField({ variable, hint, isMasked, value, onInput }: Props) {
  return (
    <Field name={`Set.${variable}`} label={variable} hint={hint}>
      {(control) => (
        <textarea
          {...control}
          class={isMasked ? "connect-masked" : ""}
          rows={Math.min(value.split("\n").length, MAX_ROWS)}
          autocomplete="off"
          autoCorrect="off"
          autocapitalize="off"
          spellcheck={false}
          value={value}
          onInput={(event) => onInput(event.currentTarget.value)}
          onKeyDown={submitOnEnter}
        />
      )}
    </Field>
  );
}
