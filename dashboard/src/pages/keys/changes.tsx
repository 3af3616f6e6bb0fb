// The live view. It is off at first, because a watched write is stored twice.

import { effect, signal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { internalPrefix } from "../../api/keys";
import { type KeyChange, type Watcher, type WatchState, watch } from "../../api/watch";
import type { Bytes } from "../../bytes";
import { Badge, Card, Key, Table } from "../../components/layout";
import { Empty, Failure } from "../../components/states";
import { clock, count } from "../../format";
import { may } from "../../rights";
import { navigate, route } from "../../route";

const ROWS_MAX = 50;
const DRAW_MS = 250;

interface Props extends Omit<Watcher, "onCause"> {
  prefix: Bytes;
  state: WatchState;
}

type Seen = KeyChange & { time: number; number: number };

/** It stays on over an outage or a new sign-in, until the user goes to another page. */
const watches = signal(false);

effect(() => {
  if (route.value.page !== "keys") watches.value = false;
});

export function Changes(props: Props): JSX.Element {
  const isOn = watches.value;
  const flip = (): void => {
    watches.value = !isOn;
  };
  const isAllowed = may("read", props.prefix);
  const toggle = isAllowed && (
    <button type="button" onClick={flip}>
      {isOn ? "Stop watching" : "Watch"}
    </button>
  );
  const keys = props.prefix === "" ? "all keys" : <Key bytes={props.prefix} />;
  return (
    <Card title="Live changes" actions={toggle}>
      {isOn && isAllowed ? (
        <Feed key={props.prefix} {...props} />
      ) : (
        <p class="dim">
          {isAllowed ? (
            <>Follow the writes of {keys}. The cluster then keeps their history for a while.</>
          ) : (
            "To watch, enter a prefix whose keys you may all read."
          )}
        </p>
      )}
    </Card>
  );
}

function Feed(props: Props): JSX.Element {
  const [seen, setSeen] = useState<Seen[]>([]);
  const { state, onState } = props;
  const [starts, setStarts] = useState(0);
  const [error, setError] = useState<Error>();
  const [cause, onCause] = useState<Error>();
  const latest = useRef(props);
  latest.current = props;
  useEffect(() => {
    const stop = new AbortController();
    let [kept, total] = [[] as Seen[], 0];
    const onChanges = (all: KeyChange[]): void => {
      const changes = all.filter(({ key }) => !internalPrefix(key));
      const numbered = changes.map((change) => ({ ...change, time: Date.now(), number: ++total }));
      if (changes.length > 0) kept = [...numbered.reverse(), ...kept].slice(0, ROWS_MAX);
      latest.current.onChanges(all);
    };
    const onStart = (): void => {
      setStarts((old) => old + 1);
      latest.current.onStart();
    };
    const watcher = { onStart, onChanges, onState, onCause };
    watch(props.prefix, watcher, stop.signal).catch((failure: Error) => {
      setError(failure);
      onState("connecting");
    });
    const timer = setInterval(() => setSeen(kept), DRAW_MS);
    return () => {
      stop.abort();
      clearInterval(timer);
      onState("connecting");
    };
  }, []);
  const opener = ({ key }: Seen): JSX.Element => (
    <button type="button" class="link" onClick={() => navigate({ key })}>
      <Key bytes={key} />
    </button>
  );
  if (error) return <Failure error={error} />;
  return (
    <>
      <p class="actions start">
        <Badge state={state} tone={state === "live" ? "good" : "warn"} />
        <small>
          {count(seen[0]?.number ?? 0, "change")}
          {starts > 1 && "; others were missed, so the keys were read again"}
        </small>
      </p>
      {cause && <Failure error={cause} />}
      {seen.length === 0 ? (
        !cause && <Empty title="Nothing has changed yet" />
      ) : (
        <Table
          label="Changes"
          rows={seen}
          id={(change) => change.number}
          columns={[
            { title: "Received (UTC)", cell: (change) => clock(change.time) },
            { title: "Change", cell: (change) => <Badge state={change.type} /> },
            { title: "Key", cell: opener },
            { title: "Version", kind: "number", cell: (change) => change.version },
          ]}
        />
      )}
    </>
  );
}
