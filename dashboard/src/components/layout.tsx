// The building blocks of pages.

import type { ComponentChildren, JSX } from "preact";
import { type Bytes, showKey } from "../bytes";
import { isLost } from "../copies";

export type Tone = "good" | "warn" | "bad" | "plain";

interface Titled {
  title: ComponentChildren;
  actions?: ComponentChildren;
  children?: ComponentChildren;
}

const TONES: Record<string, Tone | undefined> = {
  healthy: "good",
  active: "good",
  serving: "good",
  done: "good",
  put: "good",
  degraded: "warn",
  warning: "warn",
  suspect: "warn",
  draining: "warn",
  waiting: "warn",
  paused: "warn",
  unavailable: "bad",
  critical: "bad",
  no_leader: "bad",
  closed: "bad",
  delete: "bad",
};

export function toneOf(state: string): Tone {
  return isLost(state) ? "bad" : (TONES[state] ?? "plain");
}

export function PageHead({ title, actions, children }: Titled): JSX.Element {
  return (
    <div class="head">
      <div>
        <h1>{title}</h1>
        {children && <p class="dim">{children}</p>}
      </div>
      <div class="actions">{actions}</div>
    </div>
  );
}

export function Card({ title, actions, children }: Titled): JSX.Element {
  return (
    <section class="card">
      <div class="head">
        <h2>{title}</h2>
        <div class="actions">{actions}</div>
      </div>
      {children}
    </section>
  );
}

export function Badge({ state, tone }: { state: string; tone?: Tone }): JSX.Element {
  return <span class={`badge ${tone ?? toneOf(state)}`}>{state.replace("_", " ")}</span>;
}

export function Key({ bytes }: { bytes: Bytes }): JSX.Element {
  return <bdi class="key">{showKey(bytes)}</bdi>;
}

/** Pairs of a name and a value. Those without a value are left out. */
export function Facts(props: {
  of: Record<string, ComponentChildren>;
  big?: boolean;
}): JSX.Element {
  const known = Object.entries(props.of).filter(([, value]) => value !== undefined);
  return (
    <dl class={props.big ? "facts big" : "facts"}>
      {known.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export interface Column<T> {
  title: string;
  cell(row: T): ComponentChildren;
  kind?: "number" | "actions";
}

export function Table<T>(props: {
  label: string;
  rows: T[];
  id(row: T): string | number;
  columns: Column<T>[];
}): JSX.Element {
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: a wide table scrolls with the arrow keys
    <section class="scrolls" aria-label={props.label} tabIndex={0}>
      <table>
        <thead>
          <tr>
            {props.columns.map(({ title, kind }) => (
              <th key={title} scope="col" class={kind}>
                <span>{title}</span>
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {props.rows.map((row) => (
            <tr key={props.id(row)}>
              {props.columns.map(({ title, kind, cell }) => (
                <td key={title} class={kind}>
                  {cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

export function Choice<T extends string>(props: {
  label: string;
  options: readonly T[];
  value: T;
  onChoose(value: NoInfer<T>): void;
}): JSX.Element {
  return (
    <fieldset class="choice" aria-label={props.label}>
      {props.options.map((option) => (
        <button
          key={option}
          type="button"
          aria-pressed={option === props.value}
          onClick={() => props.onChoose(option)}
        >
          {option}
        </button>
      ))}
    </fieldset>
  );
}

/** A colour for each node, by its place in the list. */
export function nodeColor(position: number): string {
  const colors = ["#0d9488", "#6366f1", "#d97706", "#db2777", "#0284c7", "#65a30d", "#9333ea"];
  return colors[position] ?? `hsl(${(position * 137) % 360} 55% 50%)`;
}

export function Swatch({ position }: { position: number }): JSX.Element {
  return <span class="swatch" style={{ background: nodeColor(position) }} />;
}
