import type { ComponentChildren } from "preact";
import { useRef, useState } from "preact/hooks";

/** Runs one piece of work at a time. `start` does nothing while earlier work has not answered. */
export function useWork(): [isWorking: boolean, start: (work: () => Promise<unknown>) => Promise<void>] {
  const [isWorking, setWorking] = useState(false);
  const hasStarted = useRef(false); // the state changes only with the next render
  const start = async (work: () => Promise<unknown>): Promise<void> => {
    if (hasStarted.current) return;
    hasStarted.current = true;
    setWorking(true);
    try {
      await work();
    } finally {
      hasStarted.current = false;
      setWorking(false);
    }
  };
  return [isWorking, start];
}

/** Returns whether a click is the second of a double click or tap, which can arrive after a fast response. */
export const isRepeatedClick = (event: MouseEvent): boolean => event.detail > 1;

interface Props {
  /** Starts the work and reports its outcome. The button is disabled until the promise settles. */
  onClick: () => Promise<unknown>;
  class?: string;
  "aria-label"?: string;
  disabled?: boolean;
  children: ComponentChildren;
}

/** Renders a button that starts work. It uses `aria-disabled` meanwhile, because `disabled` would drop the focus. */
export function ActionButton({ onClick, children, ...attributes }: Props) {
  const [isWorking, start] = useWork();
  const handleClick = (event: MouseEvent): void => {
    if (!isRepeatedClick(event)) void start(onClick);
  };
  return (
    <button {...attributes} type="button" aria-disabled={isWorking} aria-busy={isWorking} onClick={handleClick}>
      {children}
    </button>
  );
}
