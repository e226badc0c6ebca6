import { useEffect, useRef } from "preact/hooks";
import { toast } from "../ui/toast";

/** Wraps a slow form action, so that its error appears as a toast if the user has closed the form in the meantime. */
export function useLateErrors(submit: () => Promise<void>): () => Promise<void> {
  const isClosed = useRef(false);
  useEffect(() => () => void (isClosed.current = true), []);
  return () =>
    submit().catch((error: Error) => {
      if (isClosed.current) toast(error.message, true);
      throw error;
    });
}
