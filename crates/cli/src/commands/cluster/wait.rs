//! Waits until a node is drained or removed, and shows the progress.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use ringfort_client::Client;
use ringfort_status::{ClusterReport, NodeState, TaskView};
use ringfort_types::{NodeId, format_duration};
use tokio::time::{Instant, MissedTickBehavior};

use super::tasks;
use crate::exit::Failure;
use crate::output::{self, Format};

const ASK_EVERY: Duration = Duration::from_millis(500);
/// How long the nodes that answer may take to report a task that was accepted, or to answer again.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

/// What is waited for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Goal<'a> {
    Drain(&'a NodeId),
    Remove(&'a NodeId),
}

/// The state of a goal, as one node reports it.
#[derive(Debug, PartialEq, Eq)]
enum Progress<'a> {
    Done,
    Moving(&'a TaskView),
    /// The node that answered does not know the task yet, or the task has ended.
    Unknown,
}

impl Goal<'_> {
    fn parts(&self) -> (&'static str, &str) {
        match self {
            Self::Drain(node) => ("drain", node.as_str()),
            Self::Remove(node) => ("remove", node.as_str()),
        }
    }

    /// A task of this goal, with what it waits for if `with_reason`.
    fn line(&self, task: &TaskView, with_reason: bool) -> String {
        let title = match self {
            Self::Drain(node) => format!("drain of {node}"),
            Self::Remove(node) => format!("removal of {node}"),
        };
        let mut parts = vec![format!("{title}: {}", tasks::facts(task))];
        if with_reason {
            parts.extend([task.cause.clone(), task.remedy.clone()]);
        }
        output::join_sentences(&parts)
    }

    /// The message when the goal is reached.
    pub(super) fn done(&self) -> String {
        match self {
            Self::Drain(node) => format!(
                "Node {node} is drained. Stop it, and then remove it with `ringfort cluster remove {node}`."
            ),
            Self::Remove(node) => format!("Node {node} is removed."),
        }
    }

    fn progress<'a>(&self, cluster: &'a ClusterReport) -> Progress<'a> {
        let (kind, id) = self.parts();
        // A removed node that still has replicas is named by its id and number, such as b~3.
        let is_left = |node: &str| node.strip_prefix(id).is_some_and(|rest| rest.starts_with('~'));
        let is_node = |node: &str| node == id || (kind == "remove" && is_left(node));
        let is_it =
            |task: &&TaskView| task.kind == kind && task.node.as_deref().is_some_and(is_node);
        if let Some(task) = cluster.tasks.iter().find(is_it) {
            return if task.state == "done" { Progress::Done } else { Progress::Moving(task) };
        }
        let is_member =
            cluster.nodes.iter().any(|node| node.id == id && node.state != NodeState::Left);
        let mut replicas = cluster.shards.iter().flat_map(|shard| &shard.replicas);
        match is_member || replicas.any(|replica| is_node(&replica.node)) {
            true => Progress::Unknown,
            false => Progress::Done,
        }
    }
}

/// Waits until the goal is reached, or the time has passed.
///
/// # Errors
/// The time has passed, the task has ended otherwise, or no node answers any more. The message has the cause and the remedy.
pub(super) async fn wait(
    client: &Client,
    goal: Goal<'_>,
    timeout: Option<Duration>,
    format: Format,
) -> Result<(), Failure> {
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    let mut ticks = tokio::time::interval(ASK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut shown = Shown::new(format);
    let mut known = Instant::now();
    let mut last = String::new();
    loop {
        let next = async {
            ticks.tick().await;
            client.report().await
        };
        let answer = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, next).await.ok(),
            None => Some(next.await),
        };
        let Some(answer) = answer else {
            let after = format!("not done after {}", format_duration(timeout.unwrap_or_default()));
            let text = output::join_sentences(&[after, "the cluster goes on".into(), last]);
            return Err(Failure::not_done(text));
        };
        let problem = match answer {
            Err(error) => error.to_string(),
            Ok((cluster, _)) => match goal.progress(&cluster) {
                Progress::Done => return Ok(()),
                Progress::Moving(task) => {
                    shown.show(goal, task);
                    (known, last) = (Instant::now(), goal.line(task, true));
                    continue;
                }
                Progress::Unknown => "the cluster does not report it any more".to_owned(),
            },
        };
        if known.elapsed() > REPORT_TIMEOUT {
            let (kind, node) = goal.parts();
            return Err(Failure::not_done(format_args!(
                "the {kind} of {node} cannot be followed: {problem}"
            )));
        }
    }
}

/// The progress on standard error: a bar on a terminal, otherwise a line whenever something changes. Nothing if a program reads the result.
enum Shown {
    Nothing,
    Lines { percent: Option<u64>, reason: String },
    Bar { bar: ProgressBar, reason: String },
}

impl Shown {
    fn new(format: Format) -> Self {
        match format {
            Format::Json => Self::Nothing,
            Format::Table if output::has_bars(&std::io::stderr()) => {
                let bar = ProgressBar::new(100);
                if let Ok(style) = ProgressStyle::with_template("[{bar:16}] {wide_msg}") {
                    bar.set_style(style.progress_chars("=> "));
                }
                Self::Bar { bar, reason: String::new() }
            }
            Format::Table => Self::Lines { percent: None, reason: String::new() },
        }
    }

    fn show(&mut self, goal: Goal<'_>, task: &TaskView) {
        let (now, why) = (tasks::percent(task), tasks::explanation(task));
        match self {
            Self::Nothing => {}
            Self::Lines { percent, reason } => {
                // Only a new reason is worth repeating the line.
                let is_new = *reason != why;
                if is_new || *percent != now {
                    output::say(&goal.line(task, is_new));
                }
                (*percent, *reason) = (now, why);
            }
            Self::Bar { bar, reason } => {
                bar.set_position(now.unwrap_or(0));
                bar.set_message(tasks::facts(task));
                if *reason != why && !why.is_empty() {
                    // Above the bar, because it may be longer than a line.
                    bar.println(why.trim_end());
                }
                *reason = why;
            }
        }
    }
}

impl Drop for Shown {
    /// The line of the bar is free for the result.
    fn drop(&mut self) {
        if let Self::Bar { bar, .. } = self {
            bar.finish_and_clear();
        }
    }
}
