import type { JSX } from "preact";
import { expire, type Item, internalPrefix, remove } from "../../api/keys";
import { collectionOf } from "../../api/redis";
import { Opens } from "../../components/dialog";
import { Field, type Fields, Form } from "../../components/forms";
import { Card, Facts, Key } from "../../components/layout";
import { Countdown } from "../../components/time";
import { Value } from "../../components/value";
import { size } from "../../format";
import { may } from "../../rights";
import { link } from "../../route";
import { Editor, explainConflict, ttlOf } from "./editor";

interface Props {
  item: Item;
  reload(): void;
}

export function ItemCard({ item, reload }: Props): JSX.Element {
  const collection = collectionOf(item.key, item.value);
  const actions = may("write", item.key) && !internalPrefix(item.key) && (
    <>
      {!collection && (
        <Opens
          label="Edit"
          title={
            <>
              Edit <Key bytes={item.key} />
            </>
          }
        >
          {(close) => <Editor item={item} onSaved={reload} onConflict={reload} close={close} />}
        </Opens>
      )}
      <Opens
        label="Time to live"
        title={
          <>
            Set the time to live of <Key bytes={item.key} />
          </>
        }
      >
        {(close) => <Write item={item} reload={reload} close={close} />}
      </Opens>
      <Opens label="Delete" title="Delete the key">
        {(close) => <Write item={item} reload={reload} close={close} isDelete />}
      </Opens>
    </>
  );
  return (
    <Card title={<Key bytes={item.key} />} actions={actions}>
      <Facts
        of={{
          Version: item.version,
          Size: collection ? undefined : size(item.value.length),
          Expires: <Countdown until={item.expiresAt} onEnd={reload} />,
        }}
      />
      {collection ? (
        <p>
          This key holds a Redis collection.{" "}
          <a href={link("redis", collection)}>Show its elements</a>
        </p>
      ) : (
        <Value value={item.value} />
      )}
    </Card>
  );
}

/** Deletes a key or sets its time to live, if it is still at the version that was shown. */
function Write(props: Props & { close(): void; isDelete?: boolean }): JSX.Element {
  const { item, isDelete, close, reload } = props;
  const write = async ({ text }: Fields): Promise<void> => {
    const written = isDelete ? remove(item) : expire(item, ttlOf(text("ttl")) ?? "none");
    await written.catch(explainConflict).finally(reload);
    close();
  };
  return (
    <Form
      submit={isDelete ? "Delete" : "Save"}
      isDangerous={isDelete}
      onSubmit={write}
      onCancel={close}
    >
      {isDelete ? (
        <p>
          This deletes <Key bytes={item.key} /> at version {item.version}. It cannot be undone.
        </p>
      ) : (
        <Field
          label="Time to live"
          name="ttl"
          hint="From now, such as 30s or 7d. Empty: the key never expires."
        />
      )}
    </Form>
  );
}
