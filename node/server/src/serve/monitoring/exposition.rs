//! Chooses the format of `/metrics`: OpenMetrics if the scraper accepts it, else Prometheus' text format 0.0.4.

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(super) fn reply(headers: &HeaderMap, openmetrics: Result<String, std::fmt::Error>) -> Response {
    let mut accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    match openmetrics {
        Ok(page) if accepted.any(accepts_openmetrics) => ([(header::CONTENT_TYPE, OPENMETRICS)], page).into_response(),
        Ok(page) => ([(header::CONTENT_TYPE, TEXT)], to_text(&page)).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Whether an `Accept` header lists OpenMetrics, other than with the weight `q=0`, which refuses it.
fn accepts_openmetrics(accept: &str) -> bool {
    let is_refusal = |parameter: &str| parameter.strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0));
    accept.split(',').any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let media_type = parts.next().unwrap_or_default();
        media_type.eq_ignore_ascii_case("application/openmetrics-text") && !parts.any(is_refusal)
    })
}

/// Converts OpenMetrics, the only format that the library writes, to the text format 0.0.4. Samples are equal in both,
/// but 0.0.4 has no type `info`, includes the suffix in a family's name, and treats `# UNIT` and `# EOF` as comments.
fn to_text(openmetrics: &str) -> String {
    let mut text = String::with_capacity(openmetrics.len());
    // A `# HELP` line is held back until the following `# TYPE` line, which determines the suffix of the name.
    let mut help = "";
    for line in openmetrics.lines() {
        let metadata = |keyword: &str| line.strip_prefix(keyword)?.split_once(' ');
        if let Some((_, sentence)) = metadata("# HELP ") {
            help = sentence;
        } else if let Some((name, kind)) = metadata("# TYPE ") {
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                _ => ("", kind),
            };
            text += &format!("# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}\n");
        } else {
            text.extend([line, "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openmetrics_must_be_asked_for() {
        assert!(accepts_openmetrics("text/plain;q=0.3, application/openmetrics-text;version=1.0.0;q=0.5"));
        for accept in ["", "*/*", "text/plain;version=0.0.4", "application/openmetrics-text; q=0.0"] {
            assert!(!accepts_openmetrics(accept), "{accept}");
        }
    }

    #[test]
    fn text_names_families_like_their_samples() {
        assert_eq!(
            to_text("# HELP a An a.\n# TYPE a counter\na_total 1\n# HELP b B.\n# TYPE b info\nb_info 1\n"),
            "# HELP a_total An a.\n# TYPE a_total counter\na_total 1\n# HELP b_info B.\n# TYPE b_info gauge\nb_info 1\n"
        );
    }
}
