//! Validates the configuration section `schema_registry` and converts it to typed settings.

use std::path::PathBuf;

use featuregrid_base::http_client::HttpProxy;
use featuregrid_files::schemas::{RegistryLogin, RegistrySettings};
use url::Url;

use super::{ConfigError, EffectiveSettings};

/// The schema registry settings, or `None` if no registry is configured.
pub fn registry_settings(effective: &EffectiveSettings) -> Result<Option<RegistrySettings>, ConfigError> {
    let refused = |name: &str, why: &str| Err(ConfigError(vec![format!("{}: {name}: {why}", effective.origin(name))]));
    let Some(url) = effective.get("schema_registry.url") else { return Ok(None) };
    let Some(url) = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https")) else {
        return refused("schema_registry.url", "write one URL that begins with http:// or https://");
    };
    if !url.username().is_empty() || url.password().is_some() {
        let why = "the URL appears in logs; set schema_registry.user and schema_registry.password_file instead";
        return refused("schema_registry.url", why);
    }

    let token_file = effective.get("schema_registry.token_file").map(PathBuf::from);
    let login = match (effective.get("schema_registry.user"), effective.get("schema_registry.password_file")) {
        (None, None) => token_file.map(|token_file| RegistryLogin::Bearer { token_file }),
        _ if token_file.is_some() => return refused("schema_registry.token_file", "set it or a user, not both"),
        (Some(user), Some(file)) => Some(RegistryLogin::Basic { user: user.to_owned(), password_file: file.into() }),
        (Some(_), None) => return refused("schema_registry.user", "set schema_registry.password_file too"),
        (None, Some(_)) => return refused("schema_registry.password_file", "set schema_registry.user too"),
    };

    let proxy = match effective.get("schema_registry.proxy").map(HttpProxy::parse).transpose() {
        Ok(proxy) => proxy,
        Err(why) => return refused("schema_registry.proxy", why),
    };
    Ok(Some(RegistrySettings { url, login, proxy, ca: effective.get("schema_registry.ca").map(PathBuf::from) }))
}
