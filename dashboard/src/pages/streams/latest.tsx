// The newest messages of a stream, whatever its groups have done with them.

import type { JSX } from "preact";
import type { StreamInfo } from "../../api/documents";
import { call } from "../../api/http";
import { type Message, pathOf, read } from "../../api/streams";
import { type Bytes, fromBase64, showKey } from "../../bytes";
import { Opens } from "../../components/dialog";
import { Key } from "../../components/layout";
import { Empty, Loaded } from "../../components/states";
import { Value } from "../../components/value";
import { usePolled } from "../../polling";

const LATEST_MESSAGES = 5;

export function LatestMessages({ name }: { name: Bytes }): JSX.Element {
  return (
    <Opens
      label="Latest messages"
      subject={showKey(name)}
      title={
        <>
          Latest messages of <Key bytes={name} />
        </>
      }
      class="quiet"
    >
      {(close) => <Latest name={name} close={close} />}
    </Opens>
  );
}

/** An answer ends with the message that reaches 256 KiB, so large ones take several. */
async function latest(name: Bytes): Promise<Message[]> {
  const { last_id: lastId, generation } = await call<StreamInfo>(`${pathOf(name)}/info`);
  const messages: Message[] = [];
  for (let after = Math.max(0, lastId - LATEST_MESSAGES); after < lastId;) {
    const items = await read(name, after, lastId - after, generation);
    messages.push(...items);
    after = items.at(-1)?.id ?? lastId;
  }
  return messages.reverse();
}

function Latest(props: { name: Bytes; close(): void }): JSX.Element {
  return (
    <div class="stack">
      <Loaded from={usePolled("latest", () => latest(props.name), Infinity)}>
        {(messages) =>
          messages.length === 0 ? (
            <Empty title="The latest messages have expired or were removed" />
          ) : (
            messages.map(({ id, value_b64 }) => (
              <div key={id} class="stack tight">
                <h3>Message {id}</h3>
                <Value value={fromBase64(value_b64)} />
              </div>
            ))
          )
        }
      </Loaded>
      <div class="actions">
        <button type="button" onClick={props.close}>
          Close
        </button>
      </div>
    </div>
  );
}
