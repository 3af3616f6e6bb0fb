//! Combines the sources, and reads the files that they name.

use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use ringfort_client::{Credentials, Endpoint, Security, Tls};

use super::bound::{self, Bound};
use super::profile::Profile;
use super::source::{HEADING, Password, Source};
use super::token_file::TokenFile;
use super::{environment, secret};
use crate::exit::Failure;
use crate::paths;

const ROOT: &str = "root";

/// The flags for credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct AccessArguments {
    #[command(flatten)]
    flags: Source,
    /// A TOML file with endpoints and these settings [env: RINGFORT_PROFILE] [default: ~/.config/ringfort/profile.toml]
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), help_heading = HEADING)]
    profile: Option<PathBuf>,
}

/// What a client needs to connect.
#[derive(Clone, Debug, Default)]
pub(crate) struct Access {
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) security: Security,
    /// The file of the token in `security`, if the file can be read again.
    pub(crate) token_file: Option<TokenFile>,
    /// The timeout in the URL.
    pub(crate) timeout: Option<Duration>,
    /// The source of the endpoints, for messages.
    pub(crate) origin: String,
    /// Whether credentials come from the URL or the profile, and so must not go to another cluster.
    pub(crate) is_bound: bool,
}

impl Access {
    /// The endpoints and their source, for a message.
    pub(crate) fn describe(&self) -> String {
        format!("{} ({})", bound::list(&self.endpoints), self.origin)
    }
}

impl AccessArguments {
    /// Reads all sources and files, and may ask for a password. A command does this once, because a file may be a pipe.
    pub(crate) fn resolve(&self, endpoint_flags: &[String]) -> Result<Access, Failure> {
        let (source, mut access) = self.without_credentials(endpoint_flags)?;
        (access.security.credentials, access.token_file) = credentials(&source)?;
        Ok(access)
    }

    /// The profile that the flag or the variable names.
    pub(crate) fn profile_path(&self) -> Result<Option<PathBuf>, Failure> {
        Ok(match &self.profile {
            Some(path) => Some(path.clone()),
            None => environment::path("RINGFORT_PROFILE")?,
        })
    }

    /// As [`AccessArguments::resolve`], for the user `root` with a new password, which is returned too.
    pub(crate) fn resolve_new_root(
        &self,
        endpoint_flags: &[String],
    ) -> Result<(Access, String), Failure> {
        let mut as_root = self.clone();
        if as_root.flags.user.get_or_insert_with(|| ROOT.into()) != ROOT {
            return Err(Failure::usage("this sets the password of root: leave out --user"));
        }
        let (source, mut access) = as_root.without_credentials(endpoint_flags)?;
        let password = match source.password {
            Some(Password(password)) => password,
            None => secret::new_password(ROOT, source.password_file.as_deref(), "--password-file")?,
        };
        access.security.credentials =
            Some(Credentials::password(ROOT, &password).map_err(Failure::usage)?);
        Ok((access, password))
    }

    fn without_credentials(&self, endpoint_flags: &[String]) -> Result<(Source, Access), Failure> {
        let mut profile = self.profile()?;
        let variables = environment::source(self.flags.clone())?;
        let mut url = match environment::url() {
            // The flag overrides the URL, which may have a form that only the SDKs of other languages take.
            Err(_) if !endpoint_flags.is_empty() => Bound::default(),
            url => url?,
        };
        let (wanted, origin) = wanted(endpoint_flags, &url, &profile, self.profile.is_some())?;
        let merge = |url: &Source, profile: &Source| {
            self.flags.clone().over(url.clone()).over(variables.clone()).over(profile.clone())
        };
        // What remains of the profile for other endpoints. A user's name is no secret, but alone it would ask for a password.
        let has_password = self.flags.password_file.is_some() || variables.password_file.is_some();
        let public = Source {
            ca: profile.source.ca.clone(),
            user: profile.source.user.clone().filter(|_| has_password),
            ..Source::default()
        };
        let all = merge(&url.source, &profile.source);
        if !url.covers(&wanted, &all) {
            if !all.has_identity_of(&merge(&Source::default(), &profile.source)) {
                url.note_withheld(&wanted);
            }
            url = Bound::default();
        }
        let all = merge(&url.source, &profile.source);
        if !profile.covers(&wanted, &all) {
            if !all.has_identity_of(&merge(&url.source, &public)) {
                profile.note_withheld(&wanted);
            }
            profile.source = public.clone();
        }
        let source = merge(&url.source, &profile.source);
        // A certificate that is withheld still asks for TLS.
        let wanted = Endpoint::choose_schemes(&wanted, all.has_tls(), false);
        let mut security = Security::default();
        security.tls = tls(&source)?;
        let access = Access {
            endpoints: endpoints(&wanted, &source).map_err(|why| wrong(&origin, why))?,
            security,
            token_file: None,
            timeout: url.timeout,
            origin,
            is_bound: !source.has_identity_of(&merge(&Source::default(), &public)),
        };
        Ok((source, access))
    }

    fn profile(&self) -> Result<Bound, Failure> {
        let Profile { path, endpoints, source } = Profile::read(self.profile_path()?)?;
        let name = format!("the profile {}", path.display());
        Ok(Bound { endpoints: parse(&endpoints, &name)?, name, source, timeout: None })
    }
}

/// The endpoints of the first source that names any, and the name of that source.
fn wanted(
    flags: &[String],
    url: &Bound,
    profile: &Bound,
    has_profile_flag: bool,
) -> Result<(Vec<Endpoint>, String), Failure> {
    if !flags.is_empty() {
        return Ok((parse(flags, "--endpoint")?, "--endpoint".to_owned()));
    }
    let variable = parse(&environment::endpoints()?.unwrap_or_default(), environment::ENDPOINT)?;
    url.agree(environment::ENDPOINT, &variable)?;
    url.agree(&profile.name, &profile.endpoints)?;
    if has_profile_flag {
        profile.agree(environment::ENDPOINT, &variable)?;
    }
    let sources = [
        (&url.endpoints, &*url.name),
        (&variable, environment::ENDPOINT),
        (&profile.endpoints, &*profile.name),
    ];
    Ok(match sources.into_iter().find(|(endpoints, _)| !endpoints.is_empty()) {
        Some((endpoints, name)) => (endpoints.clone(), name.to_owned()),
        None => (vec![Endpoint::default()], "the default".to_owned()),
    })
}

fn parse(texts: &[String], origin: &str) -> Result<Vec<Endpoint>, Failure> {
    texts.iter().map(|text| text.parse::<Endpoint>().map_err(|why| wrong(origin, why))).collect()
}

/// The endpoints with their schemes.
fn endpoints(wanted: &[Endpoint], source: &Source) -> Result<Vec<Endpoint>, String> {
    let endpoints = source.complete(wanted);
    match endpoints.iter().find(|endpoint| !endpoint.is_tls() && !endpoint.is_loopback()) {
        Some(endpoint) if source.has_tls() && source.has_secret() => Err(format!(
            "a CA or certificate is given, but {endpoint} would receive the credentials unencrypted: use https://"
        )),
        _ => Ok(endpoints),
    }
}

fn wrong(origin: &str, why: impl Display) -> Failure {
    Failure::usage(format_args!("{origin}: {why}"))
}

fn tls(source: &Source) -> Result<Option<Tls>, Failure> {
    if source.cert.is_some() != source.cert_key.is_some() {
        return Err(Failure::usage("a client certificate needs both --cert and --key"));
    }
    let identity = source.cert.as_deref().zip(source.cert_key.as_deref());
    let tls = source.has_tls().then(|| Tls::from_files(source.ca.as_deref(), identity));
    tls.transpose().map_err(Failure::usage)
}

fn credentials(source: &Source) -> Result<(Option<Credentials>, Option<TokenFile>), Failure> {
    let mut token_file = None;
    let wrong = |why| Err(Failure::usage(why));
    let credentials = match (&source.user, &source.password_file, &source.token_file) {
        (None, None, None) => return Ok((None, None)),
        (None, Some(_), _) => return wrong("a password file is given, but no user: add --user"),
        (Some(_), _, Some(_)) => {
            return wrong("both a user and a token file are given: choose one");
        }
        (Some(user), ..) if user.contains(':') => {
            return wrong(
                "--user takes a name without a colon: give the password with --password-file",
            );
        }
        (None, None, Some(file)) => {
            let token = secret::from_file("token", file)?;
            token_file = TokenFile::renewable(file, &token);
            Credentials::token(token.trim())
        }
        (Some(user), file, None) => {
            let password = match (&source.password, file) {
                (Some(Password(password)), _) => password.clone(),
                (None, Some(file)) => secret::from_file("password", file)?,
                (None, None) => secret::ask(&format!("Password of {user}"), "--password-file")?,
            };
            Credentials::password(user, &password)
        }
    };
    Ok((Some(credentials.map_err(Failure::usage)?), token_file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_choose_tls_for_another_machine() {
        let user = Source { user: Some("a".into()), ..Source::default() };
        let token = Source { token_file: Some("t".into()), ..Source::default() };
        for (source, expected) in [(user, true), (token, true), (Source::default(), false)] {
            let is_tls =
                |text: &str| endpoints(&[text.parse().unwrap()], &source).unwrap()[0].is_tls();
            assert_eq!(
                ["db.invalid", "localhost", "http://db.invalid"].map(is_tls),
                [expected, false, false]
            );
        }
    }

    #[test]
    fn with_a_ca_credentials_leave_this_machine_only_over_tls() {
        let source =
            Source { ca: Some("ca.pem".into()), user: Some("a".into()), ..Source::default() };
        assert_eq!(endpoints(&[], &source).unwrap()[0].to_string(), "https://127.0.0.1:7400");
        let is_tls = |text: &str| {
            endpoints(&[text.parse().unwrap()], &source).ok().map(|all| all[0].is_tls())
        };
        assert_eq!(is_tls("db.invalid"), Some(true));
        assert_eq!(is_tls("http://127.0.0.1"), Some(false));
        assert_eq!(is_tls("http://db.invalid"), None);
    }
}
