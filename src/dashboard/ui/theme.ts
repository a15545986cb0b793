/** The color theme. It follows the system until the user chooses one. */
import { bestEffort } from "../../host/best-effort.ts";

/** If the browser blocks site data, the choice lasts until the page is closed. */
const STORAGE_KEY = "d-engine-theme";
const { style } = document.documentElement;

export function restoreTheme(): void {
  style.colorScheme = bestEffort(() => localStorage.getItem(STORAGE_KEY)) ?? "";
}

export function toggleTheme(): void {
  const isDark = style.colorScheme === "" ? matchMedia("(prefers-color-scheme: dark)").matches : style.colorScheme === "dark";
  style.colorScheme = isDark ? "light" : "dark";
  bestEffort(() => localStorage.setItem(STORAGE_KEY, style.colorScheme));
}
