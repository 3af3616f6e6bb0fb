//! The file for a bug report: a compressed tar archive of the survey, without any text that an application has supplied.

use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use flate2::Compression;
use flate2::write::GzEncoder;
use ringfort_status::diagnostics::RequestRecord;
use ringfort_status::doctor::{self, Survey};
use ringfort_status::health::restore_warning;
use serde_json::{json, to_vec_pretty};
use tempfile::NamedTempFile;

use crate::exit::Failure;
use crate::{logging, output};

/// A bundle that is not written yet.
pub(super) enum Bundle {
    /// Only its owner may read the file, and it replaces an earlier one only when it is complete.
    File { path: PathBuf, file: NamedTempFile },
    /// The only way out of a container that has no shell.
    StandardOutput,
}

impl Bundle {
    /// Fails before any node is asked if the bundle cannot be written.
    pub(super) fn prepare(path: &Path) -> Result<Self, Failure> {
        let unusable = |why: &dyn std::fmt::Display| {
            Failure::usage(format_args!("--bundle {}: {why}", path.display()))
        };
        if path == Path::new("-") || path == Path::new("/dev/stdout") {
            if output::is_terminal() {
                return Err(unusable(&"a bundle is not text: redirect standard output to a file"));
            }
            return Ok(Self::StandardOutput);
        }
        if path.metadata().is_ok_and(|found| !found.is_file()) {
            return Err(unusable(&"name a regular file, or - for standard output"));
        }
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let file = NamedTempFile::new_in(directory.unwrap_or(Path::new(".")));
        let file =
            file.map_err(|error| unusable(&format_args!("cannot be written: {}", error.kind())))?;
        Ok(Self::File { path: path.to_owned(), file })
    }

    pub(super) fn write(self, mut survey: Survey) -> Result<(), Failure> {
        remove_application_text(&mut survey);
        let (name, written) = match self {
            Self::File { path, file } => {
                let synced = pack(file.as_file(), survey).and_then(|()| file.as_file().sync_all());
                let written = synced.and_then(|()| Ok(file.persist(&path).map(drop)?));
                (path.display().to_string(), written)
            }
            Self::StandardOutput => {
                ("the bundle on standard output".to_owned(), pack(io::stdout().lock(), survey))
            }
        };
        written.map_err(|error| {
            Failure::not_done(format_args!("{name} cannot be written: {error}"))
        })?;
        output::say(&format!(
            "wrote {name}: it has names of nodes and users, addresses and paths, but no values, keys or secrets"
        ));
        Ok(())
    }
}

fn remove_application_text(survey: &mut Survey) {
    const HIDDEN: &str = "(left out)";
    for report in &mut survey.reports {
        report.keep_keys(|_| false);
        for request in report.requests.slowest.iter_mut().chain(&mut report.requests.failed) {
            *request = without_text(std::mem::take(request));
        }
        report.locks.redis_programs.iter_mut().for_each(|program| program.script = None);
        // The names of streams are as private as keys.
        let lines = report.metrics.split_inclusive('\n');
        report.metrics = lines.filter(|line| !line.contains("{stream=\"")).collect();
        // A process of another version may not remove the text from its lines.
        if report.version != ringfort_server::VERSION {
            report.log.retain(|line| logging::keeps_text(line));
        }
    }
    if let Some(cluster) = &mut survey.cluster
        && let Some(prefix) = cluster.restoring_prefix.as_mut().filter(|it| !it.is_empty())
    {
        let named = restore_warning(&std::mem::replace(prefix, HIDDEN.into()));
        for warning in cluster.warnings.iter_mut().filter(|warning| warning.text == named) {
            warning.text = restore_warning(HIDDEN);
        }
    }
}

/// Names each member that stays, so that a new member is left out. The explanation of a failure can quote the request.
fn without_text(request: RequestRecord) -> RequestRecord {
    RequestRecord {
        node: request.node,
        request_id: request.request_id,
        began_unix_us: request.began_unix_us,
        duration_us: request.duration_us,
        operation: request.operation,
        batch_size: request.batch_size,
        protocol: request.protocol,
        status: request.status,
        code: request.code,
        outcome: request.outcome,
        user: request.user,
        client: request.client,
        shard: request.shard,
        stages: request.stages,
        blame: request.blame,
        ..RequestRecord::default()
    }
}

fn pack(file: impl io::Write, survey: Survey) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let mut add = |name: &str, content: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now);
        archive.append_data(&mut header, format!("ringfort-bundle/{name}"), content)
    };
    let missing: Vec<_> =
        survey.missing.iter().map(|of| json!({ "name": of.name, "error": of.error })).collect();
    let summary = json!({ "version": ringfort_server::VERSION, "findings": doctor::findings(&survey), "missing": missing });
    add("doctor.json", &to_vec_pretty(&summary)?)?;
    add("cluster.json", &to_vec_pretty(&survey.cluster)?)?;
    for mut report in survey.reports {
        let is_plain =
            |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
        let name = format!(
            "processes/{}",
            report.node.replace(|of| !is_plain(of), "_").replace("..", "__")
        );
        let log: String = report.log.drain(..).map(|line| line + "\n").collect();
        add(&format!("{name}/log.txt"), log.as_bytes())?;
        add(&format!("{name}/metrics.txt"), std::mem::take(&mut report.metrics).as_bytes())?;
        add(&format!("{name}/diagnostics.json"), &to_vec_pretty(&report)?)?;
    }
    archive.into_inner()?.finish()?.flush()
}
