// The buttons that retry, discard and cancel messages. Each button asks for a confirmation.

import type { JSX } from "preact";
import { type Queue, type State, type Step, settle, settleAll } from "../../api/queues";
import { Action } from "../../components/dialog";
import { Key } from "../../components/layout";
import { count } from "../../format";

interface Props {
  queue: Queue;
  /** It is called after a failure too, without an outcome, because a failed request may have changed messages. */
  onEnd(outcome?: string): void;
}

async function report({ onEnd }: Props, change: () => Promise<string>): Promise<void> {
  let outcome: string | undefined;
  try {
    outcome = await change();
  } finally {
    onEnd(outcome);
  }
}

export function GroupName({ name, group }: Pick<Queue, "name" | "group">): JSX.Element {
  return (
    <>
      group <Key bytes={group} /> of the stream <Key bytes={name} />
    </>
  );
}

export function JobActions(props: Props & { state: State; id: number }): JSX.Element | null {
  const { queue, state, id } = props;
  if (state === "backlog") return null;
  const action = (step: Step, label: string, done: string, effect: string): JSX.Element => {
    const change = async (): Promise<string> => {
      const [result] = await settle(queue, step, state, [id]);
      if (result?.status === 200) return `Message ${id} was ${done}.`;
      throw new Error(`Message ${id} was not ${done}, because ${result?.detail}.`);
    };
    return (
      <Action
        label={label}
        subject={`message ${id}`}
        title={`${label} message ${id}`}
        submit={`${label} message`}
        cancel={state === "delayed" ? "Keep message" : undefined}
        isDangerous={step === "discard"}
        onSubmit={() => report(props, change)}
      >
        <p>
          If the message is still {state}, the <GroupName {...queue} /> {effect}
        </p>
      </Action>
    );
  };
  const again = "will receive this message again, with a new count of deliveries.";
  const never =
    "will no longer receive this message. Work that a consumer has already begun is not undone.";
  if (state === "delayed") return action("discard", "Cancel", "cancelled", never);
  return (
    <>
      {state === "dead" && action("retry", "Retry", "retried", again)}
      {action("discard", "Discard", "discarded", never)}
    </>
  );
}

export function AllDeadActions(props: Props): JSX.Element {
  const { queue } = props;
  const action = (step: Step, label: string, done: string, effect: string): JSX.Element => {
    const change = async (): Promise<string> =>
      `${done} ${count(await settleAll(queue, step), "dead message")}.`;
    return (
      <Action
        label={label}
        title={`${label} dead messages`}
        submit={label}
        isDangerous={step === "discard"}
        onSubmit={() => report(props, change)}
      >
        <p>
          This takes every dead message in the <GroupName {...queue} />, including those that die
          before you confirm. {effect}
        </p>
      </Action>
    );
  };
  return (
    <>
      {action(
        "retry",
        "Retry all",
        "Retried",
        "Each will be delivered again, with a new count of deliveries.",
      )}
      {action("discard", "Discard all", "Discarded", "A discarded message cannot be retried.")}
    </>
  );
}
