// The theme is that of the system, until the user chooses the other one.

import { effect, signal } from "@preact/signals";
import type { JSX } from "preact";
import { load, store } from "../storage";
import { Icon } from "./icons";

const system = matchMedia("(prefers-color-scheme: dark)");

function chosen(): string {
  return load("localStorage", "theme") ?? (system.matches ? "dark" : "light");
}

export const theme = signal(chosen());

system.addEventListener("change", () => {
  theme.value = chosen();
});

effect(() => {
  document.documentElement.dataset.theme = theme.value;
});

export function ThemeSwitch(): JSX.Element {
  const other = theme.value === "dark" ? "light" : "dark";
  const choose = (): void => {
    store("localStorage", "theme", (other === "dark") === system.matches ? undefined : other);
    theme.value = other;
  };
  return (
    <button type="button" class="quiet" aria-label={`Use the ${other} theme`} onClick={choose}>
      <Icon name="theme" />
    </button>
  );
}
