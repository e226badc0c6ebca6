import { useState } from "preact/hooks";
import { toast } from "./toast";

/** Renders a button that reloads a page's data. The page shows a failure in place of that data. */
export function RefreshButton({ reload }: { reload: () => Promise<boolean> }) {
  const [isBusy, setBusy] = useState(false);
  const refresh = async (): Promise<void> => {
    setBusy(true);
    if (await reload()) toast("Refreshed.");
    setBusy(false);
  };
  return (
    <button disabled={isBusy} onClick={() => void refresh()}>
      Refresh
    </button>
  );
}
