import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useId, useRef, useState } from "preact/hooks";
import { onAccessLost } from "../access";
import { visitedUrl } from "../router";
import { isRepeatedClick } from "./action-button";
import { ConsentNotice, useConsent } from "./consent";
import { HasActionsContext } from "./dialog-actions";
import { TextField } from "./field";
import { Form } from "./form";

interface Props {
  title: string;
  /** Called for Close, Escape, the backdrop and navigation. Without it, the user cannot dismiss the dialog. */
  onClose?: (() => void) | undefined;
  children: ComponentChildren;
  wide?: boolean;
}

/** Calls `onLeave` when the user follows a link or goes back, unless that unmounts the component. */
function useLeave(onLeave: (() => void) | undefined): void {
  const visit = visitedUrl.value;
  const [opened] = useState({ visit, hash: location.hash }); // the hash changes before the router learns of it
  useEffect(() => {
    if (visit !== opened.visit && visit.hash !== opened.hash) onLeave?.();
  }, [visit]);
}

/**
 * Renders a modal dialog that is open while mounted. The browser traps focus in it. It ends with a Close button, unless
 * its content has a `Form` or `DialogActions`.
 */
export function Dialog({ title, onClose, children, wide = false }: Props) {
  const element = useRef<HTMLDialogElement>(null);
  const heading = useId();
  const [hasActions, setHasActions] = useState(false);
  useLeave(onClose);
  useEffect(() => {
    const dialog = element.current;
    const previousFocus = document.activeElement;
    dialog?.showModal();
    return () => {
      dialog?.close();
      if (previousFocus instanceof HTMLElement) previousFocus.focus();
    };
  }, []);
  // The backdrop and the scrollbar both target the dialog itself. Pressing them must not discard a form's input.
  const closeFromBackdrop = (event: MouseEvent): void => {
    if (isRepeatedClick(event)) return; // its first half opened the dialog
    if (event.target === element.current && !element.current?.querySelector("form")) onClose?.();
  };
  // Browsers close a dialog on a second Escape, even if the page cancels that.
  const reopen = (): void => {
    if (element.current?.isConnected) element.current.showModal();
  };
  return (
    <dialog
      ref={element}
      class={wide ? "wide" : ""}
      aria-labelledby={heading}
      onCancel={(event) => {
        if (event.target !== element.current) return; // bubbled from a canceled file chooser
        event.preventDefault();
        onClose?.();
      }}
      onClose={reopen}
      onMouseDown={closeFromBackdrop}
    >
      <div class="dialog-body">
        <h2 id={heading}>{title}</h2>
        <HasActionsContext.Provider value={setHasActions}>{children}</HasActionsContext.Provider>
        {onClose && !hasActions && (
          <div class="actions end">
            <button onClick={onClose}>Close</button>
          </div>
        )}
      </div>
    </dialog>
  );
}

interface Confirmation {
  title: string;
  text: ComponentChildren;
  action: string; // label of the confirm button, naming the action
  danger?: boolean;
  harms?: readonly string[]; // these need consent before the action can be confirmed
  nameToType?: string | undefined; // the user must type it, as for the removal of something that is in use
}

type PendingConfirmation = Confirmation & { respond: (confirmed: boolean) => void };

const pendingConfirmation = signal<PendingConfirmation | null>(null);

onAccessLost(() => pendingConfirmation.peek()?.respond(false));

/** Asks the user to confirm an irreversible action: `if (await askConfirmation({...})) …`. */
export function askConfirmation(confirmation: Confirmation): Promise<boolean> {
  pendingConfirmation.peek()?.respond(false);
  return new Promise((resolve) => {
    pendingConfirmation.value = {
      ...confirmation,
      respond: (confirmed) => {
        pendingConfirmation.value = null;
        resolve(confirmed);
      },
    };
  });
}

/** Renders the confirmation dialog for `askConfirmation`. The frame mounts it once. */
export function ConfirmationDialog() {
  const confirmation = pendingConfirmation.value;
  return confirmation && <OpenConfirmation key={confirmation.title} confirmation={confirmation} />;
}

function OpenConfirmation({ confirmation }: { confirmation: PendingConfirmation }) {
  const { title, text, action, danger = false, harms = [], nameToType = "", respond } = confirmation;
  const [typedName, setTypedName] = useState("");
  const consent = useConsent(harms, { isGivenInAdvance: Boolean(nameToType) }); // the name replaces the checkbox
  const canSubmit = consent.isGiven && typedName.trim() === nameToType;
  const cancel = (): void => respond(false);
  return (
    <Dialog title={title} onClose={cancel}>
      <Form action={action} danger={danger} canSubmit={canSubmit} submit={async () => respond(true)} onCancel={cancel}>
        <div class="text">{text}</div>
        <ConsentNotice consent={consent} />
        {nameToType && (
          <TextField name="Name" label={`Type ${nameToType} to confirm`} value={typedName} onInput={setTypedName} />
        )}
      </Form>
    </Dialog>
  );
}
