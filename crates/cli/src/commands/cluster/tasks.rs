//! The tasks of a cluster as text: what moves, how far it is, when it ends, and what it waits for.

use ringfort_status::{ClusterReport, TaskView};

use crate::output;

const TASKS_SHOWN: usize = 10;
/// The length of a bar between its brackets, in characters.
const BAR: usize = 20;

/// All tasks, one line each, with more lines for those that wait. Empty if there are none.
pub(super) fn text(cluster: &ClusterReport, has_bars: bool) -> String {
    let tasks = &cluster.tasks;
    let names: Vec<_> = tasks.iter().take(TASKS_SHOWN).map(name).collect();
    // Bars begin in one column.
    let width = names.iter().map(String::len).max().filter(|_| has_bars).unwrap_or(0);
    let mut text = String::new();
    for (task, name) in tasks.iter().zip(&names) {
        let bar = if has_bars { bar(task) } else { String::new() };
        let gap = if has_bars { "" } else { ":" };
        let name = format!("{name}{gap}");
        if task.state == "done" {
            // The remedy is the next step.
            let facts = output::join_sentences(&[facts(task), task.remedy.clone()]);
            text += &format!("{name:width$} {bar}{facts}\n");
        } else {
            text += &format!("{name:width$} {bar}{}\n{}", facts(task), explanation(task));
        }
    }
    text += &output::more(tasks.len(), TASKS_SHOWN, "-o json");
    let is_paused = cluster.settings.balancer == "paused";
    if is_paused && !tasks.iter().any(|task| task.state == "paused") {
        text += "the balancer is paused; `ringfort cluster set balancer=on` continues it\n";
    }
    text
}

/// What a task waits for and what helps, in lines of their own. Empty if it waits for nothing.
pub(super) fn explanation(task: &TaskView) -> String {
    let lines = [("cause", &task.cause), ("remedy", &task.remedy)];
    let lines = lines.iter().filter(|(_, text)| !text.is_empty());
    lines.map(|(title, text)| format!("  {title}: {text}\n")).collect()
}

fn name(task: &TaskView) -> String {
    let node = task.node.as_deref().unwrap_or("?");
    match task.kind.as_str() {
        "join" => format!("join of {node}"),
        "drain" => format!("drain of {node}"),
        // While a removed node has replicas, it is named by its id and number: its id may belong to a new node.
        "remove" => match node.split_once('~') {
            Some((id, _)) => format!("removal of the former {id}"),
            None => format!("removal of {node}"),
        },
        "replicate" => "new replication factor".into(),
        "repair" if task.node.is_some() => format!("rebuilding the replicas of {node}"),
        "repair" => "repair".into(),
        "balance" => "balancing".into(),
        other => other.into(),
    }
}

/// How far a task is, in whole percent. 100 only if it is done. `None`: unknown.
pub(super) fn percent(task: &TaskView) -> Option<u64> {
    if task.state == "done" {
        return Some(100);
    }
    let part = |done: u64, total: u64| {
        let percent = u128::from(done.min(total)) * 100 / u128::from(total.max(1));
        (total > 0).then(|| u64::try_from(percent).unwrap_or(100))
    };
    let bytes = part(task.bytes_done, task.bytes_total);
    let replicas = part(task.replicas_done.into(), task.replicas_total.into());
    bytes.or(replicas).map(|percent| percent.min(99))
}

fn bar(task: &TaskView) -> String {
    let Some(percent) = percent(task) else {
        return format!("[{:BAR$}] ", "");
    };
    let filled = usize::try_from(percent).unwrap_or(0) * BAR / 100;
    let tip = if filled < BAR { ">" } else { "" };
    format!("[{:BAR$}] ", format!("{}{tip}", "=".repeat(filled)))
}

/// How far a task is: `25%, about 9m left; 100.0 MiB of 400.0 MiB, 3 of 12 replicas`.
pub(super) fn facts(task: &TaskView) -> String {
    if task.state == "done" {
        return "done".into();
    }
    let percent = percent(task);
    let state = Some(task.state.clone()).filter(|state| percent.is_none() || state != "moving");
    let mut amounts = Vec::new();
    if task.bytes_total > 0 {
        let [done, total] = [task.bytes_done, task.bytes_total].map(output::human_size);
        amounts.push(format!("{done} of {total}"));
    }
    if task.replicas_total > 0 {
        amounts.push(format!("{} of {} replicas", task.replicas_done, task.replicas_total));
    }
    // An estimate from almost nothing would be far off.
    let remaining = task.remaining_ms.filter(|_| percent.is_some_and(|percent| percent > 0));
    let remaining = remaining.map(|ms| format!("about {} left", output::span(ms.max(1000))));
    let progress = [percent.map(|percent| format!("{percent}%")), state, remaining];
    let progress = progress.into_iter().flatten().collect::<Vec<_>>().join(", ");
    output::join_sentences(&[progress, amounts.join(", ")])
}
