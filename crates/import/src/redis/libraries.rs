//! Copies the libraries of functions, which belong to no database.

use std::collections::{BTreeMap, HashMap};

use redis::Value;
use ringfort_types::Code;

use super::key::{Stop, Word, command, parse};
use super::server::{Database, Remote, Server, field};
use super::transfer::Transfer;
use crate::error::{Error, escape};

/// The text of each library, by its name.
pub(super) type Libraries = BTreeMap<Word, Word>;

/// Loads the source's libraries into the target. `own` has the texts that this transfer has copied or found equal. Only those are
/// replaced without being asked to, and deleted if the source no longer has them.
pub(super) async fn copy(transfer: &Transfer, own: &mut Libraries) -> Result<(), Error> {
    if transfer.options.omits_functions || transfer.options.pattern.is_some() {
        return Ok(());
    }
    copy_all(transfer, own).await.map_err(|stop| match Error::from(stop) {
        // A following import connects again.
        error if transfer.remote.is_lost() => error,
        error => Error::Failed(format!(
            "the libraries of functions cannot be copied: {error}. To copy only the keys, add --no-functions"
        )),
    })
}

async fn copy_all(transfer: &Transfer, own: &mut Libraries) -> Result<(), Stop> {
    let (source, target) = transfer.servers();
    let [source, target] = [source, target].map(|server| Database { server, number: 0 });
    let wanted = list(source).await?;
    if wanted.is_empty() && own.is_empty() {
        return Ok(());
    }
    let present = list(target).await?;
    let mut changed =
        Vec::from_iter(wanted.iter().filter(|(name, it)| present.get(*name) != Some(it)));
    let is_foreign = |name: &Word| present.get(name).is_some_and(|it| own.get(name) != Some(it));
    if !transfer.options.replaces
        && let Some((name, _)) = changed.iter().find(|(name, _)| is_foreign(name))
    {
        let (target, name) = (target.server.name(), escape(name));
        let problem = format!("{target} has another library '{name}', which --replace overwrites");
        return Err(Stop::Problem(problem));
    }
    // Deletions come first, because a function may have moved into another library.
    for name in present.keys().filter(|name| !wanted.contains_key(*name) && !is_foreign(name)) {
        // A request that was repeated may find the library deleted.
        if let Err(stop) = target.ask::<Word>(command("FUNCTION", ("DELETE", name))).await
            && list(target).await?.contains_key(name)
        {
            return Err(stop);
        }
        transfer.host().notice(&format!("the library '{}' is deleted", escape(name)));
    }
    // A library is refused until a later one has given up a function that has moved, so the loads are repeated while any succeeds.
    while !changed.is_empty() {
        let (count, mut failure) = (changed.len(), None);
        for (name, text) in std::mem::take(&mut changed) {
            if let Err(stop) =
                target.ask::<Word>(command("FUNCTION", ("LOAD", "REPLACE", text))).await
            {
                failure = failure.or(Some(stop));
                changed.push((name, text));
            } else {
                own.insert(name.clone(), text.clone());
                transfer.host().notice(&format!("the library '{}' is copied", escape(name)));
            }
        }
        if let Some(stop) = failure.filter(|_| changed.len() == count) {
            return Err(stop);
        }
    }
    *own = wanted;
    Ok(())
}

/// A server that is too old for functions has no libraries. A refusal is an error, unless the server is known to have none.
pub(super) async fn list(database: Database<'_>) -> Result<Libraries, Stop> {
    let reply = match database.read(&[command("FUNCTION", ("LIST", "WITHCODE"))]).await {
        Err(Stop::Fatal(Error::Call(error))) if error.code() == Some(Code::InvalidArgument) => {
            return Ok(Libraries::new());
        }
        replies => replies?.pop(),
    };
    if let (Some(Value::ServerError(_)), Server::Remote(remote)) = (&reply, database.server)
        && has_none(remote)?
    {
        return Ok(Libraries::new());
    }
    let library = |fields: Value| {
        let mut fields: HashMap<String, Value> = parse(Some(fields))?;
        Ok((parse(fields.remove("library_name"))?, parse(fields.remove("library_code"))?))
    };
    parse::<Vec<Value>>(reply)?.into_iter().map(library).collect()
}

/// Whether a server that refuses `FUNCTION LIST` has no libraries. `INFO` counts them even if the command is forbidden or renamed.
fn has_none(remote: &Remote) -> Result<bool, Error> {
    let info: String = remote.call(command("INFO", "default"))?;
    if let Some(count) = field(&info, "number_of_libraries") {
        return Ok(count == "0");
    }
    // A server that does not know the command answers `ERR`.
    let probe = remote.run(&[command("FUNCTION", "HELP")])?;
    Ok(matches!(&probe[..], [Value::ServerError(it)] if it.code() == "ERR"))
}
