import type { JSX } from "preact";
import type { Task } from "../../api/documents";
import { Badge, Card } from "../../components/layout";
import { Prose } from "../../components/states";
import { number, sentence, size, span } from "../../format";

const CAUSES: Record<string, string | undefined> = {
  join: "Joining",
  drain: "Draining",
  remove: "Removing",
  replicate: "Changing the number of copies",
  repair: "Rebuilding missing copies",
  balance: "Balancing replicas",
};

/** The moves of replicas, if there are any. */
export function Tasks({ tasks }: { tasks: Task[] }): JSX.Element | null {
  if (tasks.length === 0) return null;
  return (
    <Card title="Moves">
      <ul class="findings">
        {tasks.map((task) => (
          <Move key={`${task.kind} ${task.node}`} task={task} />
        ))}
      </ul>
    </Card>
  );
}

function Move({ task }: { task: Task }): JSX.Element {
  const cause = CAUSES[task.kind] ?? task.kind;
  const title = task.node ? `${cause}: node ${task.node}` : cause;
  const replicas = `${number(task.replicas_done)} of ${number(task.replicas_total)} replicas`;
  const bytes =
    task.bytes_total > 0 ? `, ${size(task.bytes_done)} of ${size(task.bytes_total)}` : "";
  const left = task.remaining_ms ? `, about ${span(task.remaining_ms)} left` : "";
  const done = task.replicas_total > 0 ? task.replicas_done / task.replicas_total : 1;
  const why = [task.cause, task.remedy].filter((text) => text !== "");
  return (
    <li>
      <Badge state={task.state} />
      <div>
        <strong>{title}</strong>
        <progress value={done} aria-label={title} />
        {task.replicas_total > 0 && <p class="dim">{replicas + bytes + left}</p>}
        <p>
          <Prose text={why.map((text) => sentence(text)).join(" ")} />
        </p>
      </div>
    </li>
  );
}
