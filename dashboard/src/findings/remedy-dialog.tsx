/** Keeps a finding's dialog outside of the list, in which the finding may move or vanish while the user types. */
import { signal } from "@preact/signals";
import type { VNode } from "preact";
import { useEffect } from "preact/hooks";
import { currentLocation } from "../router";

const dialog = signal<VNode | null>(null);

const close = (): void => {
  dialog.value = null;
};

export function openRemedyDialog(render: (close: () => void) => VNode): void {
  dialog.value = render(close);
}

export function RemedyDialog() {
  useEffect(() => close, [currentLocation.value]);
  return dialog.value;
}
