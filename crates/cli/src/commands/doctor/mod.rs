//! `ringfort doctor`, `ringfort requests` and `ringfort cluster locks`.
//!
//! ```text
//!   endpoints ─▶ survey: the cluster, and each process's diagnostics ─▶ checks ─▶ findings ─▶ text, JSON, bundle
//! ```
//!
//! The checks are in [`ringfort_status::doctor`].

mod bundle;
pub(crate) mod locks;
pub(crate) mod requests;
pub(crate) mod survey;
mod text;

use ringfort_status::doctor::{self, Finding, Survey};
use serde_json::json;

use self::bundle::Bundle;
use self::survey::Depth;
use crate::arguments::DoctorArguments;
use crate::commands::backup::schedule::summary;
use crate::exit::{Exit, Failure};
use crate::output::{self, Format};

pub(crate) async fn run(arguments: DoctorArguments) -> Result<Exit, Failure> {
    examine(&arguments).await.map_err(|failure| failure.in_format(arguments.connection.output))
}

async fn examine(arguments: &DoctorArguments) -> Result<Exit, Failure> {
    let bundle = arguments.bundle.as_deref().map(Bundle::prepare).transpose()?;
    let depth = if bundle.is_some() { Depth::Full } else { Depth::Figures };
    let survey = survey::take(&arguments.connection, depth).await?;
    let findings = doctor::findings(&survey);
    let report = match arguments.connection.output {
        Format::Json => {
            let document = json!({ "answered": survey.answered(), "findings": findings, "backups": backups(&survey) });
            format!("{document}\n")
        }
        Format::Table => text(&survey, &findings),
    };
    if matches!(bundle, Some(Bundle::StandardOutput)) {
        output::say(report.trim_end());
    } else {
        output::print(report.as_bytes())?;
    }
    if let Some(bundle) = bundle {
        bundle.write(survey)?;
    }
    Ok(if findings.is_empty() { Exit::Done } else { Exit::No })
}

fn text(survey: &Survey, findings: &[Finding]) -> String {
    let found = match findings.len() {
        0 => "no problems found".to_owned(),
        1 => "1 finding".to_owned(),
        count => format!("{count} findings"),
    };
    let all: String = findings.iter().map(text::paragraph).collect();
    let backups = backups(survey).map_or_default(|record| summary(record) + "\n");
    format!("{all}{backups}{found}; checked: {}\n", output::list(&survey.answered()))
}

fn backups(survey: &Survey) -> Option<&ringfort_status::backups::BackupsView> {
    survey.cluster.as_ref()?.backups.as_ref()
}
