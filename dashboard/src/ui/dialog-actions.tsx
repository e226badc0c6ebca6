import { type ComponentChildren, createContext } from "preact";
import { useContext, useLayoutEffect } from "preact/hooks";

/** Reports to the enclosing dialog whether its content has a row of buttons. */
export const HasActionsContext = createContext<(hasActions: boolean) => void>(() => undefined);

/** Renders the last row of a dialog or form. It replaces the dialog's own Close button. */
export function DialogActions({ children }: { children: ComponentChildren }) {
  const setHasActions = useContext(HasActionsContext);
  useLayoutEffect(() => {
    setHasActions(true);
    return () => setHasActions(false);
  }, []);
  return <div class="actions end">{children}</div>;
}
