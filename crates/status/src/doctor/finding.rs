//! One thing that is wrong, or soon will be.

use serde::Serialize;

/// The words with which the remedies of servers begin.
const IMPERATIVES: &str = "add ask change check choose correct create delete enlarge free give look lower make move open put raise remove \
    renew repair replace restart run see set start stop use";

/// How much a finding weighs, the heaviest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Requests fail, or a node is lost.
    Critical,
    /// Requests are slow, or will fail.
    Warning,
    /// It may be intended.
    Notice,
}

/// What a finding is about. A page of the dashboard shows the findings of its subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// Anything that has no subject of its own.
    Cluster,
    /// Backups and restores.
    Backups,
    /// Quotas and caches.
    Quotas,
}

/// The part of the cluster that a finding blames.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Culprit {
    /// The node or router with this name.
    Node(String),
    /// The network between two nodes. Both nodes may be sound.
    Link {
        from: String,
        /// `None`: the report does not name the other end.
        to: Option<String>,
    },
}

/// A finding with its evidence and its remedy.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// Its weight.
    pub severity: Severity,
    /// A name for programs.
    pub check: String,
    /// The node or router, if it concerns one.
    pub node: Option<String>,
    /// What is wrong.
    pub summary: String,
    /// What shows that.
    pub evidence: String,
    /// What the operator can do.
    pub remedy: String,
    /// What it is about.
    pub subject: Subject,
    /// What is at fault. Empty if the finding describes an effect, the load or the configuration.
    #[serde(skip)]
    pub culprits: Vec<Culprit>,
}

impl Finding {
    pub(super) fn new(severity: Severity, check: &str, summary: impl Into<String>) -> Self {
        let (check, summary) = (check.to_owned(), summary.into());
        Self {
            severity,
            check,
            node: None,
            summary,
            evidence: String::new(),
            remedy: String::new(),
            subject: Subject::Cluster,
            culprits: Vec::new(),
        }
    }

    /// A finding from a sentence of a server. Its remedy begins with the first imperative after a colon, a semicolon or a period.
    pub(super) fn of_sentence(severity: Severity, check: &str, sentence: &str) -> Self {
        let mut parts = sentence
            .match_indices([':', ';', '.'])
            .filter_map(|(at, _)| Some((&sentence[..at], sentence[at + 1..].strip_prefix(' ')?)));
        let is_remedy = |(_, rest): &(&str, &str)| {
            let first = rest.split(' ').next().unwrap_or_default();
            IMPERATIVES.split(' ').any(|verb| first.eq_ignore_ascii_case(verb))
        };
        let unknown =
            (sentence, "correct what it names; see the log, and \"Troubleshooting\" in the manual");
        let (summary, remedy) = parts.find(is_remedy).unwrap_or(unknown);
        Self::new(severity, check, summary).remedy(remedy)
    }

    /// Names the node that is at fault.
    pub(super) fn on(self, node: &str) -> Self {
        self.seen_on(node).blaming(Culprit::Node(node.to_owned()))
    }

    pub(super) fn blaming(mut self, culprit: Culprit) -> Self {
        self.culprits.push(culprit);
        self
    }

    /// Names the node that shows the problem, without blaming that node.
    pub(super) fn seen_on(self, node: &str) -> Self {
        Self { node: Some(node.to_owned()), ..self }
    }

    pub(super) fn about(self, subject: Subject) -> Self {
        Self { subject, ..self }
    }

    pub(super) fn evidence(self, evidence: impl Into<String>) -> Self {
        Self { evidence: evidence.into(), ..self }
    }

    pub(super) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sentence_is_split_where_its_remedy_begins() {
        let split = |sentence| {
            let Finding { summary, remedy, .. } =
                Finding::of_sentence(Severity::Warning, "", sentence);
            format!("{summary}|{remedy}")
        };
        assert_eq!(
            split("it fails (error: 5): free space; see a: b"),
            "it fails (error: 5)|free space; see a: b"
        );
        assert_eq!(
            split("it is 5: the cluster uses 3; run this"),
            "it is 5: the cluster uses 3|run this"
        );
        assert_eq!(split("it is cut off: ask it why"), "it is cut off|ask it why");
        assert_eq!(split("cluster.set is low. Raise it"), "cluster.set is low|Raise it");
        assert!(
            split("they are kept: no such file")
                .starts_with("they are kept: no such file|correct what it names")
        );
    }
}
