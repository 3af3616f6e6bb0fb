// Creates a key, or changes its value on the condition of the version that was shown.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { ApiError } from "../../api/http";
import { type Item, put } from "../../api/keys";
import {
  type Bytes,
  EMPTY,
  fromArray,
  fromText,
  hex,
  parseHex,
  parseKey,
  showKey,
  toText,
  visible,
} from "../../bytes";
import { Field, type Fields, Form } from "../../components/forms";
import { Choice } from "../../components/layout";
import { parseDuration, size } from "../../format";

/** A longer value can only be replaced by a file. */
const TYPED_BYTES_MAX = 128 << 10;
const VALUE_BYTES_MAX = 8 << 20;

type Mode = "Text" | "Hex" | "File";

export function ttlOf(text: string): string | undefined {
  return text.trim() === "" ? undefined : `${parseDuration(text, "A time to live")}ms`;
}

/** Says what a failed condition means. */
export function explainConflict(error: unknown, isNew = false): never {
  if (!(error instanceof ApiError) || error.status !== 412) throw error;
  if (isNew) throw new Error("This key exists already. Open it to change it.");
  const what = error.problem.current_version === 0 ? "deleted" : "changed";
  throw new Error(`The key has been ${what} since you opened it, so nothing was written.`);
}

/** A text field turns each line end into a newline. So it takes only text with one kind of them. */
function editable(value: Bytes): { text: string; lineEnd: string } | undefined {
  const whole = toText(value);
  const lineEnd = whole?.includes("\r\n") ? "\r\n" : "\n";
  const text = whole?.replaceAll("\r\n", "\n");
  if (text === undefined || visible(text, "\n\t") !== text) return undefined;
  return text.replaceAll("\n", lineEnd) === whole ? { text, lineEnd } : undefined;
}

function modesFor(value: Bytes): [Mode, ...Mode[]] {
  if (value.length > TYPED_BYTES_MAX) return ["File"];
  return editable(value) ? ["Text", "Hex", "File"] : ["Hex", "File"];
}

export function Editor(props: {
  item?: Item;
  prefix?: Bytes;
  onSaved(key: Bytes): void;
  onConflict?(): void;
  close(): void;
}): JSX.Element {
  const [item] = useState(props.item);
  const [{ original, modes, plain }] = useState(() => {
    const original = item?.value ?? EMPTY;
    const modes = modesFor(original);
    return { original, modes, plain: modes[0] === "Text" ? editable(original) : undefined };
  });
  const [mode, setMode] = useState(modes[0]);
  const [file, setFile] = useState<File>();
  const entered = async ({ text }: Fields): Promise<Bytes> => {
    if (mode === "Hex") return parseHex(text("Hex"));
    if (mode === "Text") return fromText(text("Text").replace(/\r?\n/g, plain?.lineEnd ?? "\n"));
    if (!file) throw new Error("Choose a file.");
    if (file.size > VALUE_BYTES_MAX) {
      throw new Error(`The file has ${size(file.size)}, and a value at most 8 MiB.`);
    }
    return fromArray(new Uint8Array(await file.arrayBuffer()));
  };
  const save = async (fields: Fields): Promise<void> => {
    const key = item?.key ?? parseKey(fields.text("key"));
    const ttl = item ? "keep" : ttlOf(fields.text("ttl"));
    await put(key, await entered(fields), item?.version ?? 0, ttl).catch((error: unknown) => {
      props.onConflict?.();
      explainConflict(error, !item);
    });
    props.onSaved(key);
    props.close();
  };
  const area = (name: Mode, initial: () => string | undefined): JSX.Element | false =>
    modes.includes(name) && <Area name={name} initial={initial} isShown={mode === name} />;
  return (
    <Form submit={item ? "Save" : "Create"} onSubmit={save} onCancel={props.close}>
      {!item && (
        <Field
          label="Key"
          name="key"
          initial={showKey(props.prefix ?? EMPTY)}
          hint="\xNN stands for any byte."
          required
        />
      )}
      <div class="stack tight">
        <Choice label="Form of the value" options={modes} value={mode} onChoose={setMode} />
        {area("Text", () => plain?.text)}
        {area("Hex", () => [...original].map(hex).join(" "))}
        <input
          type="file"
          aria-label="Value from a file"
          hidden={mode !== "File"}
          onChange={(event) => setFile(event.currentTarget.files?.[0])}
        />
      </div>
      {item ? (
        <small>It is saved only if the key is still at version {item.version}.</small>
      ) : (
        <Field label="Time to live" name="ttl" hint="Such as 30s or 7d. Empty: it stays." />
      )}
    </Form>
  );
}

function Area(props: { name: Mode; initial(): string | undefined; isShown: boolean }): JSX.Element {
  const [initial] = useState(props.initial);
  return (
    <textarea
      name={props.name}
      aria-label={`Value as ${props.name.toLowerCase()}`}
      hidden={!props.isShown}
      defaultValue={initial}
      rows={10}
      spellcheck={false}
      autocapitalize="off"
    />
  );
}
