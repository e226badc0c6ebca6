/** Terminal colors and fonts. Terminals always use the dark theme, which programs expect. */
import type { ITheme } from "@xterm/xterm";

const COLOR_TOKENS: Record<string, string> = {
  background: "--sunken",
  foreground: "--text-color",
  cursor: "--accent",
  selectionBackground: "--control-border",
  black: "--border",
  red: "--bad",
  green: "--good",
  yellow: "--warn",
  blue: "--busy",
  cyan: "--accent",
  white: "--text-color",
  brightBlack: "--off",
  brightRed: "--bad",
  brightGreen: "--good",
  brightYellow: "--warn",
  brightBlue: "--busy",
  brightCyan: "--accent",
};

export function terminalTheme(): ITheme {
  const probe = document.createElement("span");
  probe.style.colorScheme = "dark";
  document.body.append(probe);
  const colors = Object.entries(COLOR_TOKENS).map(([name, token]) => {
    probe.style.color = `var(${token})`;
    return [name, getComputedStyle(probe).color];
  });
  probe.remove();
  return {
    ...Object.fromEntries(colors),
    magenta: "#d59cf0",
    brightMagenta: "#d59cf0",
    brightWhite: "#ffffff",
  } as ITheme;
}

export const terminalFontFamily = (): string => getComputedStyle(document.documentElement).getPropertyValue("--mono");
