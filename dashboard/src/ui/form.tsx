import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";

interface Props {
  /** The label of the submit button, naming the action. */
  action: string;
  danger?: boolean;
  /** Whether the form can be submitted. */
  canSubmit?: boolean;
  /** Performs the action. If it throws, the form stays open and shows the error. */
  submit: () => Promise<void>;
  onCancel?: () => void;
  children: ComponentChildren;
}

/** Renders a form that shows errors inline and prevents double submission. */
export function Form({ action, danger = false, canSubmit = true, submit, onCancel, children }: Props) {
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState("");
  const onSubmit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    setBusy(true);
    setError("");
    try {
      await submit();
    } catch (error) {
      setError(error instanceof Error ? error.message : String(error));
    }
    setBusy(false);
  };
  return (
    <form class="form" onSubmit={(event) => void onSubmit(event)}>
      {children}
      <p class="error-text" role="alert">
        {error}
      </p>
      <div class="actions end">
        {onCancel && (
          <button type="button" onClick={onCancel}>
            Cancel
          </button>
        )}
        <button class={danger ? "danger" : "primary"} disabled={busy || !canSubmit}>
          {action}
        </button>
      </div>
    </form>
  );
}
