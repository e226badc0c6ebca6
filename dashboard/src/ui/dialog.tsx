import { signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useId, useRef } from "preact/hooks";
import { ConsentNotice, useConsent } from "./consent";

interface Props {
  title: string;
  /** Called for Escape and the backdrop. Without it, the user cannot dismiss the dialog. */
  onClose?: (() => void) | undefined;
  children: ComponentChildren;
  wide?: boolean;
}

/** Renders a modal dialog that is open while mounted. The browser traps focus in it. */
export function Dialog({ title, onClose, children, wide = false }: Props) {
  const element = useRef<HTMLDialogElement>(null);
  const heading = useId();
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
  const closeFromBackdrop = ({ target }: MouseEvent): void => {
    if (target === element.current && !element.current?.querySelector("form")) onClose?.();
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
        {children}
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
}

type PendingConfirmation = Confirmation & { respond: (confirmed: boolean) => void };

const pendingConfirmation = signal<PendingConfirmation | null>(null);

/** Asks the user to confirm an irreversible action: `if (await askConfirmation({...})) …`. */
export function askConfirmation(confirmation: Confirmation): Promise<boolean> {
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
  return confirmation && <OpenConfirmation confirmation={confirmation} />;
}

function OpenConfirmation({ confirmation }: { confirmation: PendingConfirmation }) {
  const consent = useConsent(confirmation.harms ?? []);
  return (
    <Dialog title={confirmation.title} onClose={() => confirmation.respond(false)}>
      <div class="text">{confirmation.text}</div>
      <ConsentNotice consent={consent} />
      <div class="actions end">
        <button onClick={() => confirmation.respond(false)}>Cancel</button>
        <button
          class={confirmation.danger ? "danger" : "primary"}
          disabled={!consent.isGiven}
          onClick={() => confirmation.respond(true)}
        >
          {confirmation.action}
        </button>
      </div>
    </Dialog>
  );
}
