//! Validates the host and the method of each request, and adds security headers to each response.

use std::net::IpAddr;

use axum::http::header::{self, HeaderValue};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{Method, StatusCode};
use axum::response::Response;

use crate::error::PageError;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

pub(crate) fn check(request: &Parts, hosts: &[String]) -> Result<(), PageError> {
    let host = request.headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let host = host.or(request.uri.authority().map(Authority::as_str)).unwrap_or_default();
    if !is_own_host(host, hosts) {
        let message = format!("the console does not answer for the host `{host}`; add its name to `console.hosts`");
        return Err(PageError::new(StatusCode::FORBIDDEN, message));
    }
    if !matches!(request.method, Method::GET | Method::HEAD) {
        let message = "the console is read-only; use GET or HEAD, or a command to change something";
        return Err(PageError::new(StatusCode::METHOD_NOT_ALLOWED, message));
    }
    Ok(())
}

/// Accepts IP addresses, `localhost` and the configured `hosts`. Any other name may belong to a foreign site that has
/// pointed it at this address (DNS rebinding).
fn is_own_host(host: &str, hosts: &[String]) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host();
    let is_listed = |listed: &str| listed.eq_ignore_ascii_case(name) || listed.eq_ignore_ascii_case(host);
    let is_address = name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    !host.contains('@') && (is_address || is_listed("localhost") || hosts.iter().any(|listed| is_listed(listed)))
}

pub(crate) fn add_headers(response: &mut Response) {
    let of_status = match response.status() {
        StatusCode::METHOD_NOT_ALLOWED => Some((header::ALLOW, "GET, HEAD")),
        StatusCode::UNAUTHORIZED => Some((header::WWW_AUTHENTICATE, "Bearer")),
        _ => None,
    };
    let always = [
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
    ];
    for (name, value) in always.into_iter().chain(of_status) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_localhost_and_listed_names_are_own_hosts() {
        let hosts = ["Console.example".to_owned()];
        for host in ["127.0.0.1:7480", "10.0.0.1", "[::1]:7480", "LOCALHOST:1", "console.example:443"] {
            assert!(is_own_host(host, &hosts), "{host}");
        }
        for host in ["", "other.example", "127.0.0.1.example", "localhost.example", "x.console.example", "x@localhost"]
        {
            assert!(!is_own_host(host, &hosts), "{host}");
        }
    }
}
