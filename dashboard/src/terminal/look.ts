/** Terminal colors and fonts. Terminals always use the dark theme, which programs expect. */
import type { ITheme } from "@xterm/xterm";

const TOKENS: Record<string, string> = {
  background: "--sunken",
  foreground: "--ink",
  cursor: "--accent",
  selectionBackground: "--edge",
  black: "--line",
  red: "--bad",
  green: "--good",
  yellow: "--warn",
  blue: "--busy",
  cyan: "--accent",
  white: "--ink",
  brightBlack: "--off",
  brightRed: "--bad",
  brightGreen: "--good",
  brightYellow: "--warn",
  brightBlue: "--busy",
  brightCyan: "--accent",
};

export function colours(): ITheme {
  const probe = document.createElement("span");
  probe.style.colorScheme = "dark";
  document.body.append(probe);
  const found = Object.entries(TOKENS).map(([name, token]) => {
    probe.style.color = `var(${token})`;
    return [name, getComputedStyle(probe).color];
  });
  probe.remove();
  return {
    ...Object.fromEntries(found),
    magenta: "#d59cf0",
    brightMagenta: "#d59cf0",
    brightWhite: "#ffffff",
  } as ITheme;
}

export const letters = (): string => getComputedStyle(document.documentElement).getPropertyValue("--mono");
