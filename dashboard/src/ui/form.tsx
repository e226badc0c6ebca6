import { type ComponentChildren, createContext } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError } from "../api";
import { toast } from "./toast";

/** An error that a form shows next to the field with this name, or above its buttons if it has no such field. */
export class FieldError extends Error {
  constructor(
    readonly field: string,
    message: string,
  ) {
    super(message);
  }
}

export const FormErrorContext = createContext<FieldError | null>(null);

/** Attributes the server's rejection of a request to a field, unless the server names one itself. */
export async function blameField<T>(field: string, response: Promise<T>): Promise<T> {
  try {
    return await response;
  } catch (error) {
    const isRejection = error instanceof ApiError && error.status >= 400 && error.status < 500;
    if (isRejection) throw new FieldError(error.field || field, error.message);
    throw error;
  }
}

function findControlAtFault(form: HTMLFormElement | null, error: unknown): HTMLElement | null {
  const namesField = error instanceof FieldError || error instanceof ApiError;
  if (!form || !namesField) return null;
  return form.querySelector(`[data-field="${CSS.escape(error.field)}"]`);
}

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
  const [error, setError] = useState<FieldError | null>(null);
  const element = useRef<HTMLFormElement>(null);
  useEffect(() => {
    if (error) element.current?.querySelector(".error-text:not(:empty)")?.scrollIntoView({ block: "nearest" });
  }, [error]);
  const onSubmit = async (event: SubmitEvent): Promise<void> => {
    event.preventDefault();
    setBusy(true);
    setError(null);
    try {
      await submit();
    } catch (error) {
      const message = error instanceof Error ? error.message : String(error);
      if (!element.current) return toast(message, true); // the user has closed the form in the meantime
      const control = findControlAtFault(element.current, error);
      setError(new FieldError(control?.dataset["field"] ?? "", message));
      control?.closest("details")?.setAttribute("open", "");
      control?.focus();
    }
    setBusy(false);
  };
  return (
    <form ref={element} class="form" onSubmit={(event) => void onSubmit(event)}>
      <FormErrorContext.Provider value={error}>{children}</FormErrorContext.Provider>
      <p class="error-text" role="alert">
        {!error?.field && error?.message}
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
