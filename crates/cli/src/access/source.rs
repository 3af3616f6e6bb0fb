//! The settings of one source, and how sources combine.

use std::fmt;
use std::path::PathBuf;

use ringfort_client::Endpoint;

use crate::paths;

/// The settings of the flags, the URL, the other variables or the profile.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
pub(super) struct Source {
    /// Log in as this user; asks for the password unless a file has it [env: RINGFORT_USER]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub(super) user: Option<String>,
    /// The file with the user's password [env: RINGFORT_PASSWORD_FILE]
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), help_heading = HEADING)]
    pub(super) password_file: Option<PathBuf>,
    /// Only the URL has this. It takes precedence over `password_file`.
    #[arg(skip)]
    pub(super) password: Option<Password>,
    /// The file with a token of the cluster or of an identity provider [env: RINGFORT_TOKEN_FILE]
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), help_heading = HEADING)]
    pub(super) token_file: Option<PathBuf>,
    /// Trust these CAs instead of those of the system [env: RINGFORT_CA]
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), help_heading = HEADING)]
    pub(super) ca: Option<PathBuf>,
    /// Log in with this client certificate [env: RINGFORT_CERT]
    #[arg(long, value_name = "FILE", value_parser = paths::parser(), help_heading = HEADING)]
    pub(super) cert: Option<PathBuf>,
    /// The private key of the client certificate [env: RINGFORT_KEY]
    #[arg(long = "key", value_name = "FILE", value_parser = paths::parser(), help_heading = HEADING)]
    pub(super) cert_key: Option<PathBuf>,
}

/// A password that `Debug` does not show.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Password(pub(super) String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Password").finish_non_exhaustive()
    }
}

/// The title of these flags in the help.
pub(super) const HEADING: &str = "Credentials";

impl Source {
    /// The settings that are files, by their names in a profile.
    pub(super) fn files(&mut self) -> [(&'static str, &mut Option<PathBuf>); 5] {
        [
            ("password_file", &mut self.password_file),
            ("token_file", &mut self.token_file),
            ("ca", &mut self.ca),
            ("cert", &mut self.cert),
            ("key", &mut self.cert_key),
        ]
    }

    /// Adds what a source of lower precedence has in addition.
    pub(super) fn over(self, mut lower: Self) -> Self {
        let has_password = self.user.is_some() || self.password_file.is_some();
        let has_other = self.token_file.is_some() || self.cert.is_some();
        let is_other_user = self.user.is_some() && lower.user.is_some() && self.user != lower.user;
        if is_other_user || (has_other && !has_password) {
            (lower.user, lower.password, lower.password_file) = (None, None, None);
        }
        if has_password || has_other {
            lower.token_file = None;
        }
        Self {
            user: self.user.or(lower.user),
            password: self.password.or(lower.password.filter(|_| self.password_file.is_none())),
            password_file: self.password_file.or(lower.password_file),
            token_file: self.token_file.or(lower.token_file),
            ca: self.ca.or(lower.ca),
            cert: self.cert.or(lower.cert),
            cert_key: self.cert_key.or(lower.cert_key),
        }
    }

    /// Whether a setting makes sense only with TLS.
    pub(super) fn has_tls(&self) -> bool {
        self.ca.is_some() || self.cert.is_some()
    }

    /// Whether requests carry a password or a token.
    pub(super) fn has_secret(&self) -> bool {
        self.user.is_some() || self.token_file.is_some()
    }

    /// Whether both have the same credentials.
    pub(super) fn has_identity_of(&self, other: &Self) -> bool {
        *self == Self { ca: self.ca.clone(), ..other.clone() }
    }

    /// The endpoints, or else the default one, with the schemes that these settings need.
    pub(super) fn complete(&self, endpoints: &[Endpoint]) -> Vec<Endpoint> {
        let default = [Endpoint::default()];
        let endpoints = if endpoints.is_empty() { &default[..] } else { endpoints };
        Endpoint::choose_schemes(endpoints, self.has_tls(), self.has_secret())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source(text: &str) -> Source {
        let value = |name: &str| {
            text.split(' ').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
        };
        let mut source = Source { user: value("user").map(String::from), ..Source::default() };
        for (name, file) in source.files() {
            *file = value(name).map(PathBuf::from);
        }
        source
    }

    #[test]
    fn the_first_source_with_an_identity_decides() {
        let lower = "user=a password_file=p ca=c";
        for (higher, lower, expected) in [
            ("user=a", lower, lower),
            ("user=b", lower, "user=b ca=c"),
            ("password_file=q ca=d", lower, "user=a password_file=q ca=d"),
            ("token_file=t", lower, "token_file=t ca=c"),
            ("cert=x key=k", lower, "cert=x key=k ca=c"),
            ("user=b", "password_file=p", "user=b password_file=p"),
            ("user=b", "token_file=t", "user=b"),
        ] {
            assert_eq!(source(higher).over(source(lower)), source(expected), "{higher}");
        }
    }
}
