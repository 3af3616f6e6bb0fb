//! The addresses of servers under test: `http://host:port` for HTTP and gRPC, `redis://host:port` for RESP.

use ringfort_client::Endpoint;

use crate::arguments::{TargetKind, UsageError};

/// Parses an endpoint. It has the same form as for all commands, with `redis://` for Redis.
pub(crate) fn parse(text: &str, target: TargetKind) -> Result<Endpoint, UsageError> {
    if text.contains('@') {
        // The text may contain a password, so it is not repeated.
        return Err(UsageError("an endpoint has only a host and a port, without a user".into()));
    }
    let wrong = |why: &str| UsageError(format!("endpoint {text:?}: {why}"));
    let rest = match text.split_once("://") {
        Some(("redis", rest)) if target == TargetKind::Redis => rest,
        Some(_) if target == TargetKind::Redis => return Err(wrong("expected redis://host:port")),
        Some(("https", _)) if target == TargetKind::Etcd => {
            return Err(wrong("TLS requires --target ringfort"));
        }
        _ => text,
    };
    // The default port is that of a Ringfort node.
    let port = rest.trim_end_matches('/').rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    if target != TargetKind::Ringfort && !matches!(port, Some(Ok(_))) {
        return Err(wrong("the port is missing"));
    }
    rest.parse().map_err(|error: ringfort_client::EndpointError| UsageError(error.to_string()))
}

/// The default endpoint of a target on this machine.
pub(crate) fn default_of(target: TargetKind) -> &'static str {
    match target {
        TargetKind::Ringfort => "http://127.0.0.1:7400",
        TargetKind::Etcd => "http://127.0.0.1:2379",
        TargetKind::Redis => "redis://127.0.0.1:6379",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_read_or_refused_with_the_reason() {
        for (text, target, authority) in [
            ("http://127.0.0.1:7410/", TargetKind::Ringfort, "127.0.0.1:7410"),
            ("127.0.0.1", TargetKind::Ringfort, "127.0.0.1:7400"),
            ("http://db.invalid:1", TargetKind::Etcd, "db.invalid:1"),
            ("redis://[::1]:7", TargetKind::Redis, "[::1]:7"),
            ("[::1]:7", TargetKind::Redis, "[::1]:7"),
        ] {
            assert_eq!(parse(text, target).unwrap().authority(), authority);
        }
        for (text, target, part) in [
            ("https://127.0.0.1:1", TargetKind::Etcd, "TLS"),
            ("http://127.0.0.1:1", TargetKind::Redis, "redis://"),
            ("redis://127.0.0.1:1", TargetKind::Etcd, "http://"),
            ("http://127.0.0.1", TargetKind::Etcd, "port"),
            ("[::1]", TargetKind::Redis, "port"),
            ("http://127.0.0.1:1/v1", TargetKind::Ringfort, "only a host"),
        ] {
            let error = parse(text, target).unwrap_err();
            assert!(error.0.contains(part), "{text}: {error}");
        }
    }
}
