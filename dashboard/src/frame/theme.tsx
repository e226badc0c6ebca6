import { signal } from "@preact/signals";
import { Icon } from "../ui/icon";

const NEXT = { system: "light", light: "dark", dark: "system" } as const;
const ICON = { system: "system", light: "sun", dark: "moon" } as const;
type Theme = keyof typeof NEXT;

const root = document.documentElement;
const theme = signal<Theme>((root.dataset["theme"] as Theme | undefined) ?? "system");

function choose(chosen: Theme): void {
  theme.value = chosen;
  if (chosen === "system") delete root.dataset["theme"];
  else root.dataset["theme"] = chosen;
  try {
    if (chosen === "system") localStorage.removeItem("shoal.theme");
    else localStorage.setItem("shoal.theme", chosen);
  } catch {
    // Storage is disabled: the selection lasts until the page is reloaded.
  }
}

export function ThemeSwitch() {
  const label = `Colours: ${theme.value}. Change to ${NEXT[theme.value]}`;
  return (
    <button class="quiet" title={label} aria-label={label} onClick={() => choose(NEXT[theme.value])}>
      <Icon name={ICON[theme.value]} />
    </button>
  );
}
