//! The standard `OTEL_` variables, as assignments to `[tracing]`.
//!
//! Platforms set these for all their programs, so they never keep a process from starting: as their specification demands, an empty one is
//! unset, and one that cannot be used is a warning.

use std::ffi::OsString;

use super::origin::Origin;
use super::settings::Settings;
use super::table;
use super::value::Value;

/// Names the collector with its whole path.
pub(crate) const TRACES_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";

/// What the variables say.
#[derive(Default)]
pub(super) struct Otel {
    /// Setting, value and variable, the weakest first.
    pub(super) assignments: Vec<(&'static str, String, String)>,
    pub(super) warnings: Vec<String>,
}

/// Whether a value comes from one of these variables.
pub(crate) fn is_origin(origin: &Origin) -> bool {
    matches!(origin, Origin::Environment { variable } if variable.starts_with("OTEL_"))
}

impl Otel {
    pub(super) fn read(environment: &[(OsString, OsString)]) -> Self {
        let get = |name: &str| {
            let (_, value) = environment.iter().find(|(known, _)| known == name)?;
            Some(value.to_str()?.trim().to_owned()).filter(|value| !value.is_empty())
        };
        let is = |name: &str, word: &str| {
            get(name).is_some_and(|value| value.eq_ignore_ascii_case(word))
        };
        let mut otel = Self::default();
        for (name, value) in environment {
            if name.as_encoded_bytes().starts_with(b"OTEL_") && value.to_str().is_none() {
                otel.warnings.push(format!("{} is ignored: it is not valid UTF-8", name.display()));
            }
        }
        for (suffix, key) in [
            ("ENDPOINT", "tracing.endpoint"),
            ("PROTOCOL", "tracing.protocol"),
            ("TIMEOUT", "tracing.timeout"),
            ("CERTIFICATE", "tracing.ca"),
            ("CLIENT_CERTIFICATE", "tracing.cert"),
            ("CLIENT_KEY", "tracing.key"),
        ] {
            let names =
                ["", "TRACES_"].map(|signal| format!("OTEL_EXPORTER_OTLP_{signal}{suffix}"));
            for (name, value) in names.iter().filter_map(|name| Some((name, get(name)?))) {
                let insecure = get("OTEL_EXPORTER_OTLP_TRACES_INSECURE")
                    .or(get("OTEL_EXPORTER_OTLP_INSECURE"));
                let is_plain = insecure.is_some_and(|word| word.eq_ignore_ascii_case("true"));
                let value = match suffix {
                    "TIMEOUT" if value.parse::<u64>().is_err() => {
                        otel.warnings
                            .push(format!("{name} is ignored: it is a number of milliseconds"));
                        continue;
                    }
                    "TIMEOUT" => value + "ms",
                    "ENDPOINT" if !value.contains("://") => {
                        format!("http{}://{value}", if is_plain { "" } else { "s" })
                    }
                    _ => value,
                };
                otel.assign(key, value, name);
            }
        }
        otel.assign_attributes(&get("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default());
        if let Some(name) = get("OTEL_SERVICE_NAME") {
            otel.assign("tracing.service_name", name, "OTEL_SERVICE_NAME");
        }
        if let Some(sampler) = get("OTEL_TRACES_SAMPLER") {
            otel.assign_sampler(&sampler.to_ascii_lowercase(), get("OTEL_TRACES_SAMPLER_ARG"));
        }
        let lacks_otlp =
            |all: String| all.split(',').all(|one| !one.trim().eq_ignore_ascii_case("otlp"));
        if get("OTEL_TRACES_EXPORTER").is_some_and(lacks_otlp) {
            otel.assign("tracing.endpoint", "off".into(), "OTEL_TRACES_EXPORTER");
            if !is("OTEL_TRACES_EXPORTER", "none") {
                otel.warnings.push(
                    "no trace is exported: OTEL_TRACES_EXPORTER lacks otlp, the only exporter"
                        .into(),
                );
            }
        }
        for name in ["OTEL_EXPORTER_OTLP_COMPRESSION", "OTEL_EXPORTER_OTLP_TRACES_COMPRESSION"] {
            if get(name).is_some() && !is(name, "gzip") && !is(name, "none") {
                otel.warnings.push(format!("{name} is ignored: only gzip is supported"));
            }
        }
        // The library reads the headers and the attributes, and skips what it cannot use.
        for name in [
            "OTEL_EXPORTER_OTLP_HEADERS",
            "OTEL_EXPORTER_OTLP_TRACES_HEADERS",
            "OTEL_RESOURCE_ATTRIBUTES",
        ] {
            if get(name).is_some_and(|pairs| !are_pairs(&pairs)) {
                otel.warnings.push(format!(
                    "a part of {name} is ignored: write name=value, with commas between them"
                ));
            }
        }
        let specific = "OTEL_EXPORTER_OTLP_TRACES_HEADERS";
        if environment.iter().any(|(name, _)| name == specific)
            && get(specific).is_none()
            && get("OTEL_EXPORTER_OTLP_HEADERS").is_some()
        {
            otel.warnings.push(format!("OTEL_EXPORTER_OTLP_HEADERS is ignored, because {specific} is set and empty: unset that"));
        }
        if is("OTEL_SDK_DISABLED", "true") {
            otel.assign("tracing.endpoint", "off".into(), "OTEL_SDK_DISABLED");
        }
        otel
    }

    fn assign_attributes(&mut self, attributes: &str) {
        const VARIABLE: &str = "OTEL_RESOURCE_ATTRIBUTES";
        let pairs = attributes.split(',').filter_map(|pair| pair.split_once('='));
        for (key, value) in pairs.map(|(key, value)| (key.trim(), value.trim())) {
            match percent_encoding::percent_decode_str(value).decode_utf8() {
                Ok(name) if key == "service.name" => {
                    self.assign("tracing.service_name", name.into_owned(), VARIABLE);
                }
                Ok(_) => {}
                Err(_) => self
                    .warnings
                    .push(format!("{key} in {VARIABLE} is ignored: it is not valid UTF-8")),
            }
        }
    }

    fn assign_sampler(&mut self, sampler: &str, argument: Option<String>) {
        const VARIABLE: &str = "OTEL_TRACES_SAMPLER";
        match sampler {
            "always_off" => self.assign("tracing.endpoint", "off".into(), VARIABLE),
            "parentbased_always_off" => self.assign("tracing.sample", "0".into(), VARIABLE),
            "always_on" | "parentbased_always_on" => {
                self.assign("tracing.sample", "1".into(), VARIABLE);
            }
            "traceidratio" | "parentbased_traceidratio" => {
                self.assign(
                    "tracing.sample",
                    argument.unwrap_or("1".into()),
                    "OTEL_TRACES_SAMPLER_ARG",
                );
            }
            _ => self
                .warnings
                .push(format!("{VARIABLE} is ignored: the sampler {sampler:?} is not supported")),
        }
    }

    fn assign(&mut self, key: &'static str, value: String, variable: &str) {
        let tried = table::find(key)
            .map(|setting| (setting.set)(&mut Settings::default(), &Value::Text(value.clone())));
        match tried {
            Some(Err(what)) => {
                self.warnings.push(format!("{variable} is ignored: as {key}, it {what}"));
            }
            _ => self.assignments.push((key, value, variable.to_owned())),
        }
    }
}

/// Whether a list has only names with values, and no control characters.
fn are_pairs(list: &str) -> bool {
    let is_pair = |(name, value): (&str, &str)| {
        let is_name = !name.trim().is_empty() && !name.trim().contains([' ', ':']);
        is_name
            && !percent_encoding::percent_decode_str(value.trim())
                .any(|byte| byte.is_ascii_control())
    };
    let mut parts = list.split(',').filter(|part| !part.trim().is_empty());
    parts.all(|part| part.split_once('=').is_some_and(is_pair))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last assignment of each setting, and the warnings.
    fn read(variables: &[(&str, &str)]) -> (Vec<String>, Vec<String>) {
        let variable = |(name, value): &(&str, &str)| (format!("OTEL_{name}").into(), value.into());
        let otel = Otel::read(&variables.iter().map(variable).collect::<Vec<_>>());
        let last: std::collections::BTreeMap<_, _> =
            otel.assignments.into_iter().map(|(key, value, _)| (key, value)).collect();
        (last.iter().map(|(key, value)| format!("{key}={value}")).collect(), otel.warnings)
    }

    #[test]
    fn the_variable_of_traces_wins_and_empty_ones_are_unset() {
        let (assigned, warnings) = read(&[
            ("EXPORTER_OTLP_TRACES_ENDPOINT", "b:4317"),
            ("EXPORTER_OTLP_ENDPOINT", "http://a:4317"),
            ("EXPORTER_OTLP_INSECURE", "TRUE"),
            ("EXPORTER_OTLP_PROTOCOL", " "),
            ("EXPORTER_OTLP_TIMEOUT", "2500"),
            ("RESOURCE_ATTRIBUTES", "a=b, service.name=my%20store"),
            ("TRACES_SAMPLER", "ParentBased_TraceIdRatio"),
            ("TRACES_SAMPLER_ARG", "0.5"),
        ]);
        let expected = [
            "tracing.endpoint=http://b:4317",
            "tracing.sample=0.5",
            "tracing.service_name=my store",
            "tracing.timeout=2500ms",
        ];
        assert_eq!((assigned, warnings), (expected.map(String::from).into(), Vec::new()));
    }

    #[test]
    fn what_is_not_utf_8_is_ignored_with_a_warning() {
        use std::os::unix::ffi::OsStringExt;

        let otel = Otel::read(&[
            ("OTEL_SERVICE_NAME".into(), OsString::from_vec(b"\xe4".to_vec())),
            ("OTEL_RESOURCE_ATTRIBUTES".into(), "service.name=%E4".into()),
        ]);
        assert_eq!((otel.assignments.len(), otel.warnings.len()), (0, 2));
    }

    #[test]
    fn each_switch_turns_the_export_off() {
        for switch in [
            ("SDK_DISABLED", "true"),
            ("TRACES_EXPORTER", "none"),
            ("TRACES_SAMPLER", "always_off"),
        ] {
            assert_eq!(
                read(&[("EXPORTER_OTLP_ENDPOINT", "http://a"), switch]).0,
                ["tracing.endpoint=off"]
            );
        }
    }

    #[test]
    fn what_cannot_be_used_is_a_warning_without_secrets() {
        let (assigned, warnings) = read(&[
            ("EXPORTER_OTLP_ENDPOINT", "https://user:secret@a"),
            ("EXPORTER_OTLP_PROTOCOL", "http/json"),
            ("TRACES_SAMPLER", "xray"),
            ("EXPORTER_OTLP_CLIENT_KEY", "-----BEGIN PRIVATE KEY-----\nsecret"),
            ("EXPORTER_OTLP_TRACES_CLIENT_KEY", "LS0tLS1CRUdJTsecret"),
            ("EXPORTER_OTLP_HEADERS", "Authorization: Basic secret=="),
            ("EXPORTER_OTLP_TRACES_HEADERS", "a=secret%0A"),
            ("EXPORTER_OTLP_TIMEOUT", "10s"),
            ("RESOURCE_ATTRIBUTES", "secret,a=b"),
        ]);
        assert_eq!((assigned.len(), warnings.len()), (0, 9), "{warnings:?}");
        assert!(!warnings.concat().contains("secret"), "{warnings:?}");
    }
}
