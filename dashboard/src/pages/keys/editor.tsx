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
  visibleValue,
} from "../../bytes";
import { Field, type Fields, Form } from "../../components/forms";
import { Choice } from "../../components/layout";
import { Failure } from "../../components/states";
import { parseDuration, size } from "../../format";
import { identity } from "../../session";

/** A longer value can only be replaced by a file. */
const TYPED_BYTES_MAX = 128 << 10;
const VALUE_BYTES_MAX = 8 << 20;

const MODES = ["Text", "Hex", "File"] as const;

type Mode = (typeof MODES)[number];

export function ttlOf(text: string): string | undefined {
  return text.trim() === "" ? undefined : `${parseDuration(text, "A time to live")}ms`;
}

/** Says what a failed condition means. */
export function explainConflict(error: unknown, isNew = false): never {
  if (!(error instanceof ApiError) || error.status !== 412) throw error;
  if (isNew) throw new Error("This key exists already. Open it to change it.");
  const what = error.problem.current_version === 0 ? "deleted" : "changed";
  throw new Error(
    `The key has been ${what} since you opened it, so nothing was written. Cancel to see how it is now.`,
  );
}

/** A text field turns each line end into a newline. So it takes only text with one kind of them. */
function editable(value: Bytes): { text: string; lineEnd: string } | undefined {
  const whole = toText(value);
  const lineEnd = whole?.includes("\r\n") ? "\r\n" : "\n";
  const text = whole?.replaceAll("\r\n", "\n");
  if (text === undefined || visibleValue(text) !== text) return undefined;
  return text.replaceAll("\n", lineEnd) === whole ? { text, lineEnd } : undefined;
}

/** What is in the field for the value. */
interface Draft {
  mode: "Text" | "Hex";
  text: string;
  lineEnd: string;
}

/** The latest draft that was not saved. It outlasts its dialog, an outage and a new sign-in. */
let unsaved: { owner: string; draft: Draft } | undefined;

function draftOf(value: Bytes, mode: Draft["mode"]): Draft | undefined {
  if (mode === "Hex") return { mode, text: [...value].map(hex).join(" "), lineEnd: "\n" };
  const plain = editable(value);
  return plain && { mode, ...plain };
}

function bytesOf({ mode, text, lineEnd }: Draft): Bytes {
  return mode === "Hex" ? parseHex(text) : fromText(text.replace(/\r?\n/g, lineEnd));
}

async function contentOf(file: File | undefined): Promise<Bytes> {
  if (!file) throw new Error("Choose a file.");
  if (file.size > VALUE_BYTES_MAX) {
    throw new Error(`The file has ${size(file.size)}, and a value at most 8.0 MiB.`);
  }
  return fromArray(new Uint8Array(await file.arrayBuffer()));
}

export function Editor(props: {
  item?: Item;
  prefix?: Bytes;
  onSaved(key: Bytes): void;
  onConflict?(): void;
  close(): void;
}): JSX.Element {
  const { item } = props;
  const original = item?.value ?? EMPTY;
  const [draft, setDraft] = useState(() =>
    original.length > TYPED_BYTES_MAX
      ? undefined
      : (draftOf(original, "Text") ?? draftOf(original, "Hex")),
  );
  const owner = JSON.stringify([identity()?.name, item?.key]);
  const [earlier, setEarlier] = useState(unsaved?.owner === owner ? unsaved.draft : undefined);
  const type = (typed: Draft): void => {
    unsaved = { owner, draft: typed };
    setEarlier(undefined);
    setDraft(typed);
  };
  const [isFile, setIsFile] = useState(!draft);
  const [file, setFile] = useState<File>();
  const [refusal, setRefusal] = useState<Error>();
  const choose = (mode: Mode): void => {
    setRefusal(undefined);
    try {
      if (draft && mode !== "File" && mode !== draft.mode) {
        const converted = draftOf(bytesOf(draft), mode);
        if (!converted) throw new Error("These bytes are not plain text.");
        setDraft(converted);
      }
      setIsFile(mode === "File");
    } catch (error) {
      setRefusal(error as Error);
    }
  };
  const save = async (fields: Fields): Promise<void> => {
    const key = item?.key ?? parseKey(fields.text("key"));
    const ttl = item ? "keep" : ttlOf(fields.text("ttl"));
    const value = draft && !isFile ? bytesOf(draft) : await contentOf(file);
    await put(key, value, item?.version ?? 0, ttl).catch((error: unknown) => {
      props.onConflict?.();
      explainConflict(error, !item);
    });
    unsaved = undefined;
    props.onSaved(key);
    props.close();
  };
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
      {earlier && draft && (
        <p class="notice">
          You have typed a value that was not saved.
          <button type="button" onClick={() => type(earlier)}>
            Restore it
          </button>
        </p>
      )}
      <div class="stack tight">
        {draft && (
          <Choice
            label="Form of the value"
            options={MODES}
            value={isFile ? "File" : draft.mode}
            onChoose={choose}
          />
        )}
        {refusal && <Failure error={refusal} />}
        {draft && !isFile && (
          <textarea
            aria-label={`Value as ${draft.mode.toLowerCase()}`}
            value={draft.text}
            autofocus={item !== undefined}
            onInput={(event) => type({ ...draft, text: event.currentTarget.value })}
            rows={10}
            spellcheck={false}
            autocapitalize="off"
          />
        )}
        <input
          type="file"
          aria-label="Value from a file"
          hidden={!isFile}
          onChange={(event) => setFile(event.currentTarget.files?.[0])}
        />
      </div>
      {item ? (
        <small>It is saved only if the key is still at version {item.version}.</small>
      ) : (
        <Field
          label="Time to live"
          name="ttl"
          hint="Such as 30s or 7d. Empty: the key never expires."
        />
      )}
    </Form>
  );
}
