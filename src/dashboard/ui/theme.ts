/** The color theme. It follows the system until the user chooses one. */

const STORAGE_KEY = "d-engine-theme";
const { style } = document.documentElement;

export function restoreTheme(): void {
  withStorage((storage) => (style.colorScheme = storage.getItem(STORAGE_KEY) ?? ""));
}

export function toggleTheme(): void {
  const isDark = style.colorScheme === "" ? matchMedia("(prefers-color-scheme: dark)").matches : style.colorScheme === "dark";
  style.colorScheme = isDark ? "light" : "dark";
  withStorage((storage) => storage.setItem(STORAGE_KEY, style.colorScheme));
}

function withStorage(use: (storage: Storage) => void): void {
  try {
    use(localStorage);
  } catch {
    // The browser blocks site data, so the choice lasts until the page is closed.
  }
}
