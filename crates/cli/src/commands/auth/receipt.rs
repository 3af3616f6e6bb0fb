//! Reports a change: what was done, and which nodes enforce it.

use ringfort_client::Confirmation;
use serde_json::{Value, json};

use crate::arguments::Connection;
use crate::exit::Exit;
use crate::output::{self, Format};

/// Prints a receipt. The change is done also if nodes are unreachable, because they cannot ignore it for long. A mirror can, so
/// the outcome of a revocation is unknown until the mirror has confirmed it.
pub(super) fn print(connection: &Connection, done: &str, confirmation: &Confirmation) -> Exit {
    match connection.output {
        Format::Json => output::print_answer(&json!(confirmation)),
        Format::Table => output::say(&text(done, confirmation)),
    }
    exit(confirmation)
}

fn exit(confirmation: &Confirmation) -> Exit {
    if confirmation.mirror_lacking.is_empty() { Exit::Done } else { Exit::Unknown }
}

/// Prints a receipt with the whole user or role after the change: as the member `kind` of the document, or as a table.
pub(super) fn print_with(
    connection: &Connection,
    done: &str,
    confirmation: &Confirmation,
    kind: &str,
    document: Value,
    table: &str,
) -> Exit {
    match connection.output {
        Format::Json => {
            let mut answer = json!(confirmation);
            answer[kind] = document;
            output::print_answer(&answer);
        }
        Format::Table => {
            output::print_answer(&table.trim_end());
            output::say(&text(done, confirmation));
        }
    }
    exit(confirmation)
}

/// Prints the receipt of a removal. The answer is no if there was nothing to remove.
pub(super) fn print_removal(
    connection: &Connection,
    what: &str,
    confirmation: &Confirmation,
) -> Exit {
    let receipt = &confirmation.receipt;
    if receipt.deleted == Some(false) && !receipt.may_be_repeated {
        return match print(connection, &format!("there is no {what}"), confirmation) {
            Exit::Done => Exit::No,
            unconfirmed => unconfirmed,
        };
    }
    print(connection, &format!("{what} is removed"), confirmation)
}

fn text(done: &str, confirmation: &Confirmation) -> String {
    let Confirmation { receipt, mirror_lacking, primary_lacking, .. } = confirmation;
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
    if !mirror_lacking.is_empty() {
        text += &format!(
            "\nthe mirror at {} has not confirmed this change, and may still allow what was revoked. If `ringfort mirror status` there shows that it does not follow, make the change there too: `ringfort auth enable`, or `ringfort auth user remove` for each affected user",
            output::list(mirror_lacking)
        );
    }
    if !primary_lacking.is_empty() {
        text += &format!(
            "\nwarning: this cluster is not the primary, and the cluster at {} may still have this user. Remove the user there too",
            output::list(primary_lacking)
        );
    }
    text
}
