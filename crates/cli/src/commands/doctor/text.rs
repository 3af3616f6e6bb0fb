//! Findings for a terminal.

use ringfort_status::doctor::{Finding, Severity};

use crate::output;

/// The node and the summary.
pub(super) fn headline(finding: &Finding) -> String {
    let node = finding.node.as_ref().map_or_default(|node| format!("{node}: "));
    printable(&format!("{node}{}", finding.summary))
}

/// A finding with its evidence and its remedy.
pub(super) fn paragraph(finding: &Finding) -> String {
    let severity = match finding.severity {
        Severity::Critical => "critical",
        Severity::Warning => "warning",
        Severity::Notice => "notice",
    };
    let (evidence, remedy) = (printable(&finding.evidence), printable(&finding.remedy));
    format!("{severity:<10}{}\n  evidence  {evidence}\n  remedy    {remedy}\n\n", headline(finding))
}

/// Text of a server, without characters that a terminal would obey. Keys within it are escaped already.
pub(super) fn printable(text: &str) -> String {
    text.split('\\').map(|part| output::escape(part.as_bytes())).collect::<Vec<_>>().join("\\")
}
