//! `ringfort bench`: the load generator.

use ringfort_bench::{Output, TargetKind, UsageError};
use ringfort_client::{Client, ConnectError, Endpoint, Error, Options, Security};
use ringfort_types::Code;

use crate::access::{Access, AccessArguments};
use crate::arguments::BenchArguments;
use crate::exit::{self, Exit, Failure};
use crate::output::{self, Format};
use crate::starting;

/// Runs the load and prints the result: not done if an operation was not answered as expected or none was answered at all, or
/// if keys of the run are left.
pub(crate) fn run(arguments: BenchArguments) -> Result<Exit, Failure> {
    let BenchArguments { load: mut arguments, access } = arguments;
    let format = arguments.output;
    arguments.check().map_err(Failure::usage)?;
    let security = if arguments.target == TargetKind::Ringfort {
        let access = access.resolve(&arguments.endpoints)?;
        // A written `http://` would let the credentials go unencrypted to the nodes that a loopback endpoint advertises.
        let text = |it: &Endpoint| match it.has_scheme() || access.security.credentials.is_none() {
            true => it.to_string(),
            false => it.authority(),
        };
        arguments.endpoints = access.endpoints.iter().map(text).collect();
        super::runtime::block_on(await_admission(&access))??;
        access.security
    } else if access == AccessArguments::default() {
        // The credentials in the environment and the profile are not for other databases.
        Security::default()
    } else {
        return Err(Failure::usage("credentials, --ca and --profile require --target ringfort"));
    };
    let failed = |error| Failure::not_done(format_args!("bench: {error:#}"));
    let report = ringfort_bench::execute_with(arguments, security)
        .map_err(|error| error.downcast::<UsageError>().map_or_else(failed, Failure::usage))?;
    let text = match format {
        Output::Table => report.to_string(),
        Output::Json => {
            serde_json::to_string_pretty(&report).map_err(|error| failed(error.into()))?
        }
    };
    output::print_answer(&text.trim_end());
    report.errors.keys().filter_map(|code| exit::hint(Code::parse(code)?)).for_each(output::say);
    if let Some(left) = &report.keys_left {
        return Err(Failure::not_done(format_args!("bench: {left}")));
    }
    Ok(if report.is_clean() { Exit::Done } else { Exit::NotDone })
}

/// Waits a little for a local server that is still starting, and checks the credentials, so that a run is not a flood of failed logins.
async fn await_admission(access: &Access) -> Result<(), Failure> {
    let options = Options::default();
    let client = Client::with_security(&access.endpoints, options, access.security.clone());
    let client = client.map_err(Failure::usage)?;
    let nodes = async || client.json("/v1/cluster/nodes").await;
    match starting::call(&client, options.timeout, nodes).await {
        Err(error) if is_not_admitted(&error) => Err(Failure::of_call(&error, Format::Table)),
        // The run reports other failures.
        Ok(_) | Err(_) => Ok(()),
    }
}

fn is_not_admitted(error: &Error) -> bool {
    error.code() == Some(Code::Unauthenticated)
        || error.connect_error().is_some_and(ConnectError::is_tls_mismatch)
}
