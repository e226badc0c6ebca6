import { signal } from "@preact/signals";
import { Icon } from "../ui/icon";

const NEXT_THEME = { system: "light", light: "dark", dark: "system" } as const;
const THEME_ICONS = { system: "system", light: "sun", dark: "moon" } as const;
type Theme = keyof typeof NEXT_THEME;

const root = document.documentElement;
const theme = signal<Theme>((root.dataset["theme"] as Theme | undefined) ?? "system");

function selectTheme(selected: Theme): void {
  theme.value = selected;
  if (selected === "system") delete root.dataset["theme"];
  else root.dataset["theme"] = selected;
  try {
    if (selected === "system") localStorage.removeItem("shoal.theme");
    else localStorage.setItem("shoal.theme", selected);
  } catch {
    // Storage is disabled: the selection lasts until the page is reloaded.
  }
}

export function ThemeSwitch() {
  const label = `Theme: ${theme.value}. Switch to ${NEXT_THEME[theme.value]}`;
  return (
    <button class="quiet" title={label} aria-label={label} onClick={() => selectTheme(NEXT_THEME[theme.value])}>
      <Icon name={THEME_ICONS[theme.value]} />
    </button>
  );
}
