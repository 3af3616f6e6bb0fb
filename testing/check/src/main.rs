//! Checks a history that is stored as JSON lines.

use std::fs::File;
use std::io::{BufReader, Write};
use std::process::ExitCode;

use clap::Parser;
use ringfort_check::{Event, HistoryError, Options, Verdict, check_with, read_history};

/// Checks a history of operations
#[derive(Parser)]
#[command(
    name = "ringfort-check",
    after_help = "Exit codes: 0 no violations; 1 violations; 2 some keys are undecided; 3 the history could not be checked"
)]
struct Arguments {
    /// The history as JSON lines, or '-' for standard input
    file: String,
    /// How long a key may remain visible after its TTL: 1000, plus the time without a leader
    #[arg(long, value_name = "MS", default_value_t = Options::default().expiry_late_us / 1000)]
    late_ms: u64,
    /// The maximum number of search steps for each key, or for keys joined by atomic batches
    #[arg(long, default_value_t = Options::default().steps_max)]
    steps: u64,
}

/// The exit code if the history could not be checked.
const NOTHING_CHECKED: u8 = 3;

fn main() -> ExitCode {
    let result = match Arguments::try_parse() {
        Ok(arguments) => run(&arguments),
        // The exit code that clap gives to a wrong argument means "undecided" here.
        Err(error) if error.use_stderr() => Err(error.to_string()),
        Err(help) => help.exit(),
    };
    match result {
        Ok(Verdict::Passed) => ExitCode::SUCCESS,
        Ok(Verdict::Violated) => ExitCode::from(1),
        Ok(Verdict::Undecided) => ExitCode::from(2),
        Err(message) => {
            // If standard error fails, the message cannot be shown at all.
            let _ = writeln!(std::io::stderr(), "{message}");
            ExitCode::from(NOTHING_CHECKED)
        }
    }
}

fn run(arguments: &Arguments) -> Result<Verdict, String> {
    let path = &arguments.file;
    let expiry_late_us = arguments.late_ms.saturating_mul(1000);
    let options = Options { expiry_late_us, steps_max: arguments.steps };
    let history = read(path).map_err(|error| format!("{path}: {error}"))?;
    if history.is_empty() {
        return Err(format!("{path}: the history is empty"));
    }
    let report = check_with(&history, &options);
    writeln!(std::io::stdout(), "{report}").map_err(|error| error.to_string())?;
    Ok(report.verdict())
}

fn read(path: &str) -> Result<Vec<Event>, HistoryError> {
    match path {
        "-" => read_history(std::io::stdin().lock()),
        _ => read_history(BufReader::new(File::open(path)?)),
    }
}
