import { type ComponentChildren, createContext } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError, isRejection } from "../api";
import { isRepeatedClick, useWork } from "./action-button";
import { DialogActions } from "./dialog-actions";
import { type FlagLabels, nameFields } from "./flags";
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
    if (isRejection(error)) throw new FieldError(error.field || field, error.message);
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
  /** The fields that errors name in place of the command's flags. */
  flags?: FlagLabels;
  /** Performs the action. If it throws, the form stays open and shows the error. */
  submit: () => Promise<void>;
  onCancel?: () => void;
  children: ComponentChildren;
}

/**
 * Renders a form that shows errors inline and prevents double submission. A request that was sent cannot be canceled,
 * so Cancel becomes Close until it has answered.
 */
export function Form({ action, danger = false, canSubmit = true, flags, submit, onCancel, children }: Props) {
  const [isWorking, start] = useWork();
  const [error, setError] = useState<FieldError | null>(null);
  const element = useRef<HTMLFormElement>(null);
  useEffect(() => {
    if (error) element.current?.querySelector(".error-text:not(:empty)")?.scrollIntoView({ block: "nearest" });
  }, [error]);
  const submitAndShowError = async (): Promise<void> => {
    setError(null);
    try {
      await submit();
    } catch (error) {
      const message = error instanceof Error ? error.message : String(error);
      if (!element.current) return toast(message, true); // the user has closed the form in the meantime
      const control = findControlAtFault(element.current, error);
      setError(new FieldError(control?.dataset["field"] ?? "", nameFields(message, flags)));
      control?.closest("details")?.setAttribute("open", "");
      control?.focus();
    }
  };
  const onSubmit = (event: SubmitEvent): void => {
    event.preventDefault();
    void start(submitAndShowError);
  };
  const ignoreRepeatedClick = (event: MouseEvent): void => {
    if (isRepeatedClick(event)) event.preventDefault();
  };
  return (
    <form ref={element} class="form" onSubmit={onSubmit}>
      <FormErrorContext.Provider value={error}>{children}</FormErrorContext.Provider>
      <p class="error-text" role="alert">
        {!error?.field && error?.message}
      </p>
      <DialogActions>
        {isWorking && onCancel && <span class="hint work-note">Continues if you close.</span>}
        {onCancel && (
          <button type="button" onClick={onCancel}>
            {isWorking ? "Close" : "Cancel"}
          </button>
        )}
        <button
          class={danger ? "danger" : "primary"}
          disabled={isWorking || !canSubmit}
          aria-busy={isWorking}
          onClick={ignoreRepeatedClick}
        >
          {action}
        </button>
      </DialogActions>
    </form>
  );
}
