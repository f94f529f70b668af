//! Validates the configuration sections `sinks` and `connections`, and converts them to typed settings.

use anyhow::Context as _;
use featuregrid_base::http_client::HttpProxy;
use featuregrid_base::memory::parse_size;
use featuregrid_base::reload::ReloadedValue;
use featuregrid_kafka::settings::KafkaSettings;
use featuregrid_protocol::plan::sink::HttpDestination;
use featuregrid_protocol::time::Span;
use hyper::header::{HeaderName, HeaderValue};

use super::{ConfigError, EffectiveSettings};
use crate::sinks::SinkSettings;
use crate::sinks::connection::{ConnectionHeaders, ConnectionSettings, SCHEMES};

pub(super) fn sink_settings(effective: &EffectiveSettings) -> Result<SinkSettings, ConfigError> {
    let connections = effective.connections().map(|name| Ok((name.to_owned(), connection(effective, name)?)));
    // `forever` does not parse, and so becomes `None`.
    let retention = |name| Span::parse(effective.get(name)?).ok();
    Ok(SinkSettings {
        is_enabled: true,
        buffer_bytes: parse_size(effective.get("sinks.buffer").unwrap_or_default())
            .map_err(|why| ConfigError(vec![why]))?,
        file_retention: retention("sinks.keep_files"),
        dead_letter_retention: retention("sinks.keep_dead_letters"),
        connections: connections.collect::<Result<_, _>>()?,
    })
}

fn connection(effective: &EffectiveSettings, name: &str) -> Result<ConnectionSettings, ConfigError> {
    let setting = |key: &str| format!("connections.{name}.{key}");
    // A secret that was made from a file often ends with a line break.
    let text = |key| effective.get(&setting(key)).map(|text| text.trim_end_matches(['\r', '\n']).to_owned());
    let refused =
        |key, why: &str| ConfigError(vec![format!("{}: {}: {why}", effective.origin(&setting(key)), setting(key))]);

    let url = text("url").ok_or_else(|| ConfigError(vec![format!("{} is not set; set it", setting("url"))]))?;
    let Some((scheme, rest)) = url.split_once("://").filter(|(scheme, _)| SCHEMES.contains(scheme)) else {
        return Err(refused("url", &format!("write a URL that begins with one of {}://", SCHEMES.join("://, "))));
    };
    let is_http = scheme.starts_with("http");
    if is_http && rest.split('/').next().is_some_and(|host| host.contains('@')) {
        return Err(refused("url", "remove the credentials from the URL, and set `user` and `password`"));
    }
    if !is_http && let Some(key) = ["proxy", "headers"].into_iter().find(|key| text(key).is_some()) {
        return Err(refused(key, "this is only for a URL with http:// or https://; remove it"));
    }

    let kafka = KafkaSettings::parse(text("settings").unwrap_or_default().lines());
    // A `ReloadedValue` is the text itself or, for `file:PATH`, the current content of that file.
    let secret = |key| {
        text(key).as_deref().map(ReloadedValue::line).transpose().map_err(|why| refused(key, &format!("{why:#}")))
    };
    // The whole list of headers may come from a file, and so may each value in it.
    let headers = text("headers").map(|lines| ReloadedValue::secret(&lines, parse_headers)).transpose();
    Ok(ConnectionSettings {
        user: text("user"),
        password: secret("password")?,
        token: secret("token")?,
        ca: text("ca").map(Into::into),
        proxy: text("proxy").as_deref().map(HttpProxy::parse).transpose().map_err(|why| refused("proxy", why))?,
        headers: headers.map_err(|why| refused("headers", &format!("{why:#}")))?,
        is_cluster: text("cluster").as_deref() == Some("true"),
        kafka: kafka.map_err(|error| refused("settings", &error.to_string()))?,
        url,
    })
}

/// Parses one `NAME=VALUE` header per line. An error gives only the line number, because any part of the text may be a
/// secret.
fn parse_headers(lines: &str) -> anyhow::Result<ConnectionHeaders> {
    let header = |line: &str| {
        let (name, value) = line.split_once('=').context("write NAME=VALUE")?;
        let header_name = name.trim().to_owned();
        let value = ReloadedValue::secret(value.trim(), move |value| {
            HttpDestination::check_header(&header_name, value).map_err(anyhow::Error::msg)?;
            Ok(value.parse::<HeaderValue>()?)
        })?;
        // `check_header` has accepted the characters of the name, so only its length can be wrong.
        anyhow::Ok((name.trim().parse::<HeaderName>().context("it is too long")?, value))
    };

    let numbered = (1..).zip(lines.lines()).filter(|(_, line)| !line.trim().is_empty());
    numbered.map(|(number, line)| header(line).with_context(|| format!("line {number}"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(file: &str, token: &str) -> Result<EffectiveSettings, ConfigError> {
        let environment = [("FEATUREGRID_CONNECTIONS__MY_PAGER__TOKEN".to_owned(), token.to_owned())];
        EffectiveSettings::resolve(Some(("node.yaml", file)), environment, &[])
    }

    #[test]
    fn file_and_environment_are_merged_and_secrets_are_not_printed() {
        let effective = resolve("connections: { my_pager: { url: 'https://pager/hush' } }", "hush\n").unwrap();
        let settings = sink_settings(&effective).unwrap();
        let pager = &settings.connections["my_pager"];
        assert_eq!((pager.url.as_str(), &pager.token), ("https://pager/hush", &ReloadedValue::line("hush").ok()));
        assert_eq!(settings.buffer_bytes, SinkSettings::default().buffer_bytes);
        let printed: String = effective.iter().map(|(_, value)| value.display()).collect();
        assert!(!format!("{printed} {settings:?}").contains("hush"));
    }

    #[test]
    fn errors_name_the_setting_but_not_its_value() {
        for (connection, expected) in [
            ("secret", "a connection has the keys url"),
            ("{ uri: secret }", "no setting `connections.a.uri`"),
            ("{ token: secret }", "connections.a.url is not set"),
            ("{ url: secret }", "node.yaml:1: connections.a.url: write a URL"),
            ("{ url: 'http://me:secret@host' }", "remove the credentials"),
        ] {
            let error = resolve(&format!("connections: {{ a: {connection} }}"), "").and_then(|it| sink_settings(&it));
            let error = error.unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("secret"), "{error}");
        }
    }
}
