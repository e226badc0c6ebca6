/** Keeps a finding's dialog outside of the list, in which the finding may move or vanish while the user types. */
import type { VNode } from "preact";
import { useEffect } from "preact/hooks";
import { accessScopedSignal } from "../access";
import { currentLocation } from "../router";

const dialog = accessScopedSignal<VNode | null>(null);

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
