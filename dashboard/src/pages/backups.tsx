// The node judges the backups. This page only lays out its words, and changes the schedule.

import { Fragment, type JSX } from "preact";
import { useState } from "preact/hooks";
import { pauseFor } from "../api/cluster";
import type { BackupLine, BackupStatus, Backups, Overview, Schedule } from "../api/documents";
import { call, olderNode } from "../api/http";
import { Opens } from "../components/dialog";
import { Findings } from "../components/findings";
import { Check, Field, type Fields, Form } from "../components/forms";
import { Card, PageHead } from "../components/layout";
import { Loaded, Prose } from "../components/states";
import { exactSpan, parseCount, parseDuration, sentence } from "../format";
import { usePolled } from "../polling";

const DEFAULT: Schedule = {
  enabled: true,
  every_ms: 86_400_000,
  start_ms: 7_200_000,
  keep: 7,
  continuous: false,
};

const LABELS = {
  enabled: "Nodes make backups",
  every_ms: "Every",
  start_ms: "Start (UTC)",
  keep: "Backups to keep",
  continuous: "Also store the changes between backups",
};
const NAMES = Object.keys(LABELS) as (keyof typeof LABELS)[];

async function read(): Promise<Overview & { backups: BackupStatus }> {
  const { backups, ...overview } = await call<Overview>("v1/cluster/overview");
  if (!backups) throw olderNode("ringfort backup schedule");
  return { ...overview, backups };
}

export function BackupsPage(): JSX.Element {
  const polled = usePolled("backups", read, pauseFor);
  return (
    <>
      <PageHead title="Backups" />
      <Loaded from={polled}>
        {({ backups, cluster, findings }) => {
          const own = findings.filter((finding) => finding.subject === "backups");
          const change = (
            <Opens label="Change schedule" title="Schedule of backups" class="quiet">
              {(close) => (
                <ScheduleForm
                  schedule={cluster.backups?.schedule ?? DEFAULT}
                  reload={polled.reload}
                  close={close}
                />
              )}
            </Opens>
          );
          return (
            <>
              {own.length > 0 && (
                <Card title="Problems">
                  <Findings findings={own} names={[]} />
                </Card>
              )}
              <Card title="Last good backup">
                <strong>{sentence(backups.summary)}</strong>
                <Lines lines={[...backups.by_hand, ...backups.backup]} />
              </Card>
              <Card title="Schedule" actions={change}>
                <strong>{sentence(backups.schedule)}</strong>
                <Lines lines={backups.runs} />
              </Card>
            </>
          );
        }}
      </Loaded>
    </>
  );
}

function Lines({ lines }: { lines: BackupLine[] }): JSX.Element {
  return (
    <dl class="facts lines">
      {lines.map(({ label, text, command }) => (
        <div key={label + text}>
          <dt>
            <Prose text={label} />
          </dt>
          <dd>{command ? <code class="command">{text}</code> : text}</dd>
        </div>
      ))}
    </dl>
  );
}

/** A schedule as the fields of the form show it. */
function fieldsOf(schedule: Schedule): Record<keyof typeof LABELS, string> {
  return {
    enabled: schedule.enabled ? "yes" : "no",
    every_ms: exactSpan(schedule.every_ms),
    start_ms: new Date(schedule.start_ms).toISOString().slice(11, 16),
    keep: `${schedule.keep}`,
    continuous: schedule.continuous ? "yes" : "no",
  };
}

function differences(one: Schedule, other: Schedule): typeof NAMES {
  return NAMES.filter((name) => fieldsOf(one)[name] !== fieldsOf(other)[name]);
}

function ScheduleForm(props: { schedule: Schedule; reload(): void; close(): void }): JSX.Element {
  // After a conflict, the fields start again with the present schedule and the user's edits.
  const [{ seen, initial, conflicts }, setState] = useState({
    seen: props.schedule,
    initial: props.schedule,
    conflicts: 0,
  });
  const shown = fieldsOf(initial);
  const save = async ({ text, has }: Fields): Promise<void> => {
    const typed: Schedule = {
      enabled: has("enabled"),
      every_ms: parseDuration(text("every"), "The time between backups"),
      start_ms: Date.parse(`1970-01-01T${text("start")}Z`),
      keep: parseCount(text("keep"), "The number of backups to keep"),
      continuous: has("continuous"),
    };
    const edits = Object.fromEntries(differences(seen, typed).map((it) => [it, typed[it]]));
    const present = (await call<Backups>("v1/backup/schedule")).schedule ?? DEFAULT;
    const news = differences(seen, present).map((it) => `${LABELS[it]}: ${fieldsOf(present)[it]}`);
    if (news.length > 0) {
      setState({ seen: present, initial: { ...present, ...edits }, conflicts: conflicts + 1 });
      throw new Error(
        `The schedule was changed meanwhile (${news.join("; ")}), so nothing was written. The fields now show that schedule with your edits. Check them, and save again.`,
      );
    }
    await call("v1/backup/schedule", { method: "PATCH", body: edits });
    props.close();
  };
  return (
    <Form
      submit="Save"
      onSubmit={(fields) => save(fields).finally(props.reload)}
      onCancel={props.close}
    >
      <Fragment key={conflicts}>
        <Check label={LABELS.enabled} name="enabled" initial={initial.enabled} />
        <Field label={LABELS.every_ms} name="every" initial={shown.every_ms} required />
        <Field label={LABELS.start_ms} name="start" type="time" initial={shown.start_ms} required />
        <Field
          label={LABELS.keep}
          name="keep"
          type="number"
          initial={shown.keep}
          hint="Recent backups stay too: all that are younger than this number of intervals."
          required
        />
        <Check label={LABELS.continuous} name="continuous" initial={initial.continuous} />
      </Fragment>
    </Form>
  );
}
