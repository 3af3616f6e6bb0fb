//! The URL that has all settings of a client, and the variables that complete it. No error shows a part of it, since that may be a password.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use ringfort_types::parse_duration;

use crate::Endpoint;

const PARAMETERS: [&str; 6] = ["timeout", "ca", "cert", "key", "password_file", "token_file"];

/// A parsed URL. The command line reads `RINGFORT_URL` with it too.
#[derive(Default)]
pub struct Url {
    hosts: Vec<Endpoint>,
    /// `None`: it has no scheme.
    is_tls: Option<bool>,
    /// The parameters, `user` and `password`.
    settings: BTreeMap<&'static str, String>,
}

impl Url {
    /// Parses a URL.
    ///
    /// # Errors
    /// It is malformed.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let mut url = Self::default();
        let (rest, query) = text.trim().split_once('?').unwrap_or((text.trim(), ""));
        let rest = url.take_scheme(rest)?;
        let (login, hosts) = rest.rsplit_once('@').unwrap_or(("", rest));
        if !login.is_empty() {
            let (user, password) =
                login.split_once(':').map_or((login, None), |(user, it)| (user, Some(it)));
            url.settings.insert("user", decode(user)?);
            url.settings
                .extend(password.map(decode).transpose()?.map(|password| ("password", password)));
        }
        for host in hosts.split(',') {
            let host = url.take_scheme(host.trim())?;
            url.hosts.push(
                host.parse().map_err(|_| "a host must be NAME or NAME:PORT, without a path")?,
            );
        }
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair
                .split_once('=')
                .filter(|(_, value)| !value.is_empty())
                .ok_or("a parameter has no value")?;
            let name = PARAMETERS.into_iter().find(|known| *known == name);
            let name = name
                .ok_or("its parameters are timeout, ca, cert, key, password_file and token_file")?;
            if url.settings.insert(name, decode(value)?).is_some() {
                return Err("a parameter is repeated");
            }
        }
        Ok(url)
    }

    /// `variable` returns the value for a name without `RINGFORT_`, unless it is empty.
    pub(super) fn from_variables(
        variable: impl Fn(&str) -> Option<OsString>,
    ) -> Result<Self, &'static str> {
        let text_of = |value: OsString| {
            value.into_string().map_err(|_| "a RINGFORT_ variable is not valid UTF-8")
        };
        let text = variable("URL").or_else(|| variable("ENDPOINT")).map(text_of).transpose()?;
        let mut url = Self::parse(text.as_deref().unwrap_or("127.0.0.1"))?;
        let mut names = vec!["ca", "cert", "key"];
        if url.get("token_file").is_none() && url.get("password").is_none() {
            names.push("password_file");
        }
        if url.get("token_file").or(url.get("user")).is_none() {
            names.extend(["user", "token_file"]);
        }
        for name in names {
            if let Some(value) = variable(&name.to_uppercase()).filter(|_| url.get(name).is_none())
            {
                url.settings.insert(name, text_of(value)?);
            }
        }
        Ok(url)
    }

    /// The value of a parameter, or of `user` or `password`.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.settings.get(name).map(String::as_str)
    }

    /// The parameter `timeout`.
    ///
    /// # Errors
    /// It is no duration.
    pub fn timeout(&self) -> Result<Option<Duration>, &'static str> {
        self.get("timeout").map(parse_duration).transpose().map_err(|_| "a timeout looks like 5s")
    }

    /// The hosts, with the scheme of the URL if it has one.
    ///
    /// # Errors
    /// The scheme contradicts a parameter.
    pub fn endpoints(&self) -> Result<Vec<Endpoint>, &'static str> {
        let has_files = self.get("ca").or(self.get("cert")).is_some();
        if has_files && self.is_tls == Some(false) {
            return Err("a CA or a certificate needs https://");
        }
        Ok(self
            .hosts
            .iter()
            .map(|host| self.is_tls.into_iter().fold(host.clone(), Endpoint::with_tls))
            .collect())
    }

    fn take_scheme<'a>(&mut self, text: &'a str) -> Result<&'a str, &'static str> {
        let is_scheme =
            |(scheme, _): &(&str, &str)| scheme.bytes().all(|byte| byte.is_ascii_alphabetic());
        let Some((scheme, rest)) = text.split_once("://").filter(is_scheme) else {
            return Ok(text);
        };
        let is_tls = match scheme.to_lowercase().as_str() {
            "http" => false,
            "https" => true,
            _ => return Err("its scheme must be http:// or https://"),
        };
        match *self.is_tls.get_or_insert(is_tls) == is_tls {
            true => Ok(rest),
            false => Err("it mixes http:// and https://"),
        }
    }
}

fn decode(text: &str) -> Result<String, &'static str> {
    Ok(percent_decode_str(text).decode_utf8().map_err(|_| "a part is not UTF-8")?.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(url: &Url) -> String {
        let has_ca = url.get("ca").is_some();
        let endpoints = Endpoint::choose_schemes(&url.endpoints().unwrap(), has_ca, false);
        let endpoints: Vec<_> = endpoints.iter().map(Endpoint::to_string).collect();
        format!("{} {:?}", endpoints.join(" "), url.settings)
    }

    #[test]
    fn a_url_has_all_settings() {
        let url = Url::parse("ada:p%40ss+w@rd@a,[::1]:7410/?ca=my%20ca.pem").unwrap();
        let expected = r#"https://a:7400 https://[::1]:7410 {"ca": "my ca.pem", "password": "p@ss+w@rd", "user": "ada"}"#;
        assert_eq!(shown(&url), expected);
    }

    #[test]
    fn variables_add_no_other_identity() {
        for (url, expected) in [
            (
                None,
                r#"https://127.0.0.1:7400 {"ca": "CA", "password_file": "PASSWORD_FILE", "token_file": "TOKEN_FILE", "user": "USER"}"#,
            ),
            (
                Some("ada@a?ca=own"),
                r#"https://a:7400 {"ca": "own", "password_file": "PASSWORD_FILE", "user": "ada"}"#,
            ),
            (Some("ada:pw@a"), r#"https://a:7400 {"ca": "CA", "password": "pw", "user": "ada"}"#),
            (Some("a?token_file=own"), r#"https://a:7400 {"ca": "CA", "token_file": "own"}"#),
        ] {
            let variable = |name: &str| match name {
                "URL" => url.map(str::to_owned),
                "ENDPOINT" | "CERT" | "KEY" => None,
                _ => Some(name.to_owned()),
            };
            let url = Url::from_variables(|name| variable(name).map(OsString::from));
            assert_eq!(shown(&url.unwrap()), expected);
        }
    }
}
