import { signal } from "@preact/signals";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { nameFields } from "./flags";
import { Icon } from "./icon";
import { Status } from "./status";

interface Toast {
  id: number;
  text: string;
  failed: boolean;
}

const toasts = signal<Toast[]>([]);
let lastId = 0;

const remove = (id: number): void => {
  toasts.value = toasts.value.filter((toast) => toast.id !== id);
};

/** Shows a toast. An error toast stays until the user dismisses it or leaves the page. */
export function toast(text: string, failed = false): void {
  const id = ++lastId;
  toasts.value = [...toasts.value.slice(-3), { id, text: failed ? nameFields(text) : text, failed }];
  if (!failed) setTimeout(() => remove(id), 5000);
}

/**
 * Runs `action`, shows the outcome in a toast and returns whether it succeeded. `successMessage` is the success message, or a
 * function that builds it from the result.
 */
export async function runWithToast<T>(
  action: () => Promise<T>,
  successMessage: string | ((result: T) => string),
): Promise<boolean> {
  try {
    const result = await action();
    toast(typeof successMessage === "string" ? successMessage : successMessage(result));
    return true;
  } catch (error) {
    toast(error instanceof Error ? error.message : String(error), true);
    return false;
  }
}

export type ReportProgress = (text: string) => void;

/** The progress text of each running operation, by title. */
const operations = signal<ReadonlyMap<string, string>>(new Map());

/**
 * Like `runWithToast`, for an operation of several requests. Shows its progress on every page, refuses to run it twice
 * concurrently, and has the browser ask before the tab closes.
 */
export async function runWithProgress<T>(
  title: string,
  action: (report: ReportProgress) => Promise<T>,
  successMessage: string | ((result: T) => string),
): Promise<void> {
  if (operations.value.has(title)) return toast(`Already in progress: ${title}`, true);

  const confirmUnload = (event: Event): void => event.preventDefault();
  const report: ReportProgress = (text) => {
    operations.value = new Map(operations.value).set(title, text);
  };
  addEventListener("beforeunload", confirmUnload);
  report("");
  await runWithToast(() => action(report), successMessage);

  removeEventListener("beforeunload", confirmUnload);
  operations.value = new Map([...operations.value].filter(([other]) => other !== title));
}

function removeErrors(): void {
  toasts.value = toasts.value.filter(({ failed }) => !failed);
}

export function Toasts() {
  const element = useRef<HTMLDivElement>(null);
  useEffect(() => {
    addEventListener("hashchange", removeErrors);
    return () => removeEventListener("hashchange", removeErrors);
  }, []);
  // Errors stay, so the page gets enough space at its end to scroll its last buttons above them.
  useLayoutEffect(() => {
    const hasErrors = toasts.value.some(({ failed }) => failed);
    const height = hasErrors ? (element.current?.offsetHeight ?? 0) : 0;
    document.documentElement.style.setProperty("--error-toasts-height", `${height}px`);
  });
  return (
    <div ref={element} class="toasts" role="status" aria-live="polite">
      {[...operations.value].map(([title, progress]) => (
        <div key={title} class="toast">
          <Status tone="busy" />
          <p>
            {title} {progress} <span class="hint">Keep this tab open.</span>
          </p>
        </div>
      ))}
      {toasts.value.map(({ id, text, failed }) => (
        <div key={id} class="toast">
          <Status tone={failed ? "bad" : "good"} />
          <p>{text}</p>
          <button class="quiet" aria-label="Dismiss" onClick={() => remove(id)}>
            <Icon name="close" size={16} />
          </button>
        </div>
      ))}
    </div>
  );
}
