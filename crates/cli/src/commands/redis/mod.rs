//! `ringfort redis check`, `import` and `export`. [`ringfort_import::redis`] does the work.

mod follow;
pub(super) mod report;

use std::path::Path;

use ringfort_import::Error;
use ringfort_import::redis::{self, Address, Credentials, Direction, Options, Transfer, existing};

use self::follow::Following;
use super::copy::console::{Console, failure};
use crate::access::secret;
use crate::arguments::redis::{
    CheckArguments, CredentialFiles, ExportArguments, ImportArguments, RedisCommand,
    TransferArguments,
};
use crate::exit::{Exit, Failure};

pub(crate) async fn run(command: &RedisCommand) -> Result<Exit, Failure> {
    let (arguments, files, options) = match command {
        RedisCommand::Check(arguments) => return check(arguments).await,
        RedisCommand::Import(it) => (&it.transfer, it.source.credentials(), import_options(it)),
        RedisCommand::Export(it) => (&it.transfer, it.credentials(), export_options(it)),
    };
    let format = arguments.connection.output;
    let failed = |error| failure(error, format).in_format(format);
    let (address, options) = options.map_err(failed)?;
    let (_, cluster) = Console::connect(&arguments.connection, &arguments.retries)
        .map_err(|failure| failure.in_format(format))?;
    let transfer = async {
        let follows = options.follows;
        let transfer = Transfer::connect(cluster, &address, || read(&files), options).await?;
        match follows {
            true => redis::follow(&transfer, || Following::listen(format)).await,
            false => redis::transfer_once(&transfer).await,
        }
    };
    Ok(report::finish(&Box::pin(transfer).await.map_err(failed)?, format))
}

async fn check(CheckArguments { url, source, output }: &CheckArguments) -> Result<Exit, Failure> {
    let check = async {
        let (address, credentials) = (Address::parse(url, "source")?, read(&source.credentials())?);
        redis::check(&address, credentials, &Console::without_cluster(*output)).await
    };
    let check =
        Box::pin(check).await.map_err(|error| failure(error, *output).in_format(*output))?;
    Ok(report::finish_check(&check, *output))
}

fn import_options(import: &ImportArguments) -> Result<(Address, Options), Error> {
    let (address, options) = options(&import.url, "source", &import.transfer, import.follow)?;
    let only = chosen(&address, import.into, "--into")?;
    Ok((address, Options { only, is_only_source: import.only_source, ..options }))
}

fn export_options(export: &ExportArguments) -> Result<(Address, Options), Error> {
    let (address, options) = options(&export.url, "target", &export.transfer, false)?;
    let only = chosen(&address, export.from, "--from")?.map(|(remote, own)| (own, remote));
    Ok((address, Options { direction: Direction::Export, only, ..options }))
}

/// What an import and an export have in common.
fn options(
    url: &str,
    role: &'static str,
    arguments: &TransferArguments,
    follows: bool,
) -> Result<(Address, Options), Error> {
    let address = Address::parse(url, role)?;
    let (pattern, replaces, deletes_extra) =
        (arguments.pattern.clone(), arguments.replace, arguments.delete_extra);
    // A variable that is not set after the slash must not turn the overwriting of one database into that of all databases.
    if (replaces || deletes_extra || follows) && address.database.is_none() && url.ends_with('/') {
        return Err(Error::Invalid(
            "the URL ends with a slash, but names no database. Add the number of a database, or remove the slash to overwrite keys in all databases".into(),
        ));
    }
    Ok((
        address,
        Options {
            direction: Direction::Import,
            only: None,
            pattern,
            replaces,
            deletes_extra,
            follows,
            is_only_source: true,
            omits_functions: arguments.no_functions,
        },
    ))
}

/// The database of the URL, and its number in Ringfort.
fn chosen(address: &Address, own: Option<u8>, flag: &str) -> Result<Option<(u32, u32)>, Error> {
    match (address.database, own) {
        (None, None) => Ok(None),
        (None, Some(_)) => Err(Error::Invalid(format!(
            "{flag} needs a URL that ends with one database, such as /0"
        ))),
        (Some(number), _) => Ok(Some((number, existing(own.map_or(number, u32::from), flag)?))),
    }
}

fn read(files: &CredentialFiles<'_>) -> Result<Credentials, Error> {
    let read = |path: &Path| {
        std::fs::read(path)
            .map_err(|error| Error::Invalid(format!("{} cannot be read: {error}", path.display())))
    };
    let password = files.password.map(|file| secret::from_file("password", file)).transpose();
    Ok(Credentials {
        password: password.map_err(|failure| Error::Invalid(failure.into_message()))?,
        ca: files.ca.map(read).transpose()?,
        identity: match files.identity {
            Some((cert, key)) => Some((read(cert)?, read(key)?)),
            None => None,
        },
    })
}
