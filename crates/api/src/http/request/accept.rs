//! Which of the two formats of metrics a client asks for (`Accept`; RFC 9110, section 12.5.1).
//!
//! OpenMetrics has to be asked for by its name, and preferred to plain text or as good. Every other request gets the text format
//! of Prometheus: a client that accepts neither is better off with what it can look at than with a refusal.
//!
//! Left out on purpose: commas and semicolons within quoted parameters. No client of metrics sends such.

use http::HeaderMap;
use http::header::{ACCEPT, HeaderName};

use crate::MetricsFormat;

/// The format that suits these headers.
pub(crate) fn metrics_format(headers: &HeaderMap) -> MetricsFormat {
    let of = |media_type, version| quality(headers, ACCEPT, media_type, version);
    let open_metrics = of("application/openmetrics-text", Some("1.0.0")).unwrap_or(0.0);
    // The most specific range counts.
    let text = of("text/plain", Some("0.0.4")).or(of("text/*", None)).or(of("*/*", None));
    if open_metrics > 0.0 && open_metrics >= text.unwrap_or(0.0) {
        MetricsFormat::OpenMetrics
    } else {
        MetricsFormat::Prometheus
    }
}

/// Whether a header with a list of choices names this one, and does not rule it out.
pub(crate) fn takes(headers: &HeaderMap, header: HeaderName, choice: &str) -> bool {
    quality(headers, header, choice, None).is_some_and(|quality| quality > 0.0)
}

/// The best quality that a header gives to a choice. An item with a malformed quality, or with another version than a given one, does
/// not count.
fn quality(
    headers: &HeaderMap,
    header: HeaderName,
    choice: &str,
    version: Option<&str>,
) -> Option<f32> {
    let of_item = |item: &str| {
        let mut parts = item.split(';').map(str::trim);
        parts.next().filter(|name| name.eq_ignore_ascii_case(choice))?;
        let parameter = |wanted: &str| {
            let mut pairs = parts.clone().filter_map(|part| part.split_once('='));
            let (_, value) = pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted))?;
            Some(value.trim().trim_matches('"'))
        };
        let quality: f32 = parameter("q").unwrap_or("1").parse().ok()?;
        let is_version = version.zip(parameter("version")).is_none_or(|(ours, its)| ours == its);
        (is_version && (0.0..=1.0).contains(&quality)).then_some(quality)
    };
    let lines = headers.get_all(header).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(|line| line.split(',')).filter_map(of_item).reduce(f32::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_metrics_where_it_is_asked_for() {
        use MetricsFormat::{OpenMetrics, Prometheus};
        for (accept, format) in [
            ("", Prometheus),
            ("*/*", Prometheus),
            ("text/plain", Prometheus),
            ("application/json", Prometheus),
            ("application/*", Prometheus),
            ("application/openmetrics-text", OpenMetrics),
            ("Application/OpenMetrics-Text; Version=1.0.0; charset=utf-8", OpenMetrics),
            ("application/openmetrics-text;version=\"1.0.0\"", OpenMetrics),
            ("application/openmetrics-text;version=0.0.1", Prometheus),
            ("application/openmetrics-text;version=2.0.0", Prometheus),
            ("application/openmetrics-text;q=0", Prometheus),
            ("application/openmetrics-text;q=0.000,*/*;q=0", Prometheus),
            ("application/openmetrics-text;q=2", Prometheus),
            ("application/openmetrics-text;q=x,application/openmetrics-text;q=0.1", OpenMetrics),
            ("application/openmetrics-text,text/plain", OpenMetrics),
            ("application/openmetrics-text;q=0.4,text/plain;q=0.5", Prometheus),
            ("application/openmetrics-text;q=0.4,text/plain;version=1.0.0;q=0.5", OpenMetrics),
            ("application/openmetrics-text;q=0.4,text/*;q=0.5", Prometheus),
            ("application/openmetrics-text;q=0.4,*/*", Prometheus),
            ("application/openmetrics-text;q=0.4,*/*,text/plain;q=0.3", OpenMetrics),
            ("application/openmetrics-text;q=0.4,text/*,text/plain;q=0.3", OpenMetrics),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, http::HeaderValue::from_static(accept))]);
            assert_eq!(metrics_format(&headers), format, "{accept}");
        }
    }
}
