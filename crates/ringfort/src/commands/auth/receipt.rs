//! Reports a change: what was done, and which nodes enforce it.

use ringfort_client::Receipt;
use serde_json::json;

use crate::arguments::Connection;
use crate::exit::Exit;
use crate::output::{self, Format};

/// Prints a receipt. The change is done also if nodes are unreachable, because they cannot ignore it for long.
pub(super) fn print(connection: &Connection, done: &str, receipt: &Receipt) -> Exit {
    match connection.output {
        Format::Json => output::print_answer(&json!(receipt)),
        Format::Table => output::say(&text(done, receipt)),
    }
    Exit::Done
}

/// Prints the receipt of a removal. The answer is no if there was nothing to remove.
pub(super) fn print_removal(connection: &Connection, what: &str, receipt: &Receipt) -> Exit {
    if receipt.deleted == Some(false) && !receipt.may_be_repeated {
        print(connection, &format!("there is no {what}"), receipt);
        return Exit::No;
    }
    print(connection, &format!("{what} is removed"), receipt)
}

fn text(done: &str, receipt: &Receipt) -> String {
    let mut text = done.to_owned();
    if !receipt.changed && !receipt.may_be_repeated {
        text += " (no change)";
    }
    if !receipt.enforced.is_empty() {
        text += &format!("; active on {}", output::list(&receipt.enforced));
    }
    if !receipt.unreachable.is_empty() {
        text += &format!(
            "\nnot reached: {}. Within {} each of these nodes will either apply the change or refuse all requests",
            output::list(&receipt.unreachable),
            ringfort_types::format_duration(std::time::Duration::from_millis(
                receipt.unreachable_within_ms
            )),
        );
    }
    text
}
