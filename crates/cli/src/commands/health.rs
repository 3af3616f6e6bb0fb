//! `ringfort health`: whether one node is ready.

use serde_json::json;

use crate::arguments::HealthArguments;
use crate::exit::{Exit, Failure};
use crate::local;
use crate::output::{self, Format};
use crate::starting::failed_checks;

pub(crate) async fn run(arguments: HealthArguments) -> Result<Exit, Failure> {
    let connection = &arguments.connection;
    let client = match arguments.local {
        true => connection.client_at(&local::access()?)?,
        false => connection.client()?,
    };
    // Asked once: what calls this asks again.
    let readiness = match arguments.caught_up {
        true => client.caught_up().await,
        false => client.ready().await,
    };
    let readiness = readiness.map_err(|error| Failure::of_call(&error, connection.output))?;
    // Containers of nodes and of routers share one local check.
    let is_answered = readiness.checks.iter().any(|check| check.name == "caught_up");
    if arguments.caught_up && !arguments.local && readiness.ready && !is_answered {
        return Err(Failure::usage(
            "the endpoint is a router, which does not know whether a node has caught up: give that node as --endpoint",
        ));
    }
    let failing = ringfort_status::FailedCheck::describe(&failed_checks(&readiness));
    match connection.output {
        Format::Json => {
            output::print_json(&json!({ "ready": readiness.ready, "checks": readiness.checks }))?;
        }
        Format::Table if readiness.ready => output::print_line("ready")?,
        Format::Table => output::print_line(&format!("not ready: {failing}"))?,
    }
    Ok(if readiness.ready { Exit::Done } else { Exit::NotDone })
}
