//! Validates the configuration section `access` and converts it to typed settings.

use anyhow::Context as _;
use featuregrid_access::{AccessSettings, AuditTarget, ClientApi, is_loopback};
use featuregrid_base::reload::ReloadedValue;
use featuregrid_protocol::client::ClientCredential;

use super::{ConfigError, EffectiveSettings};

/// The access control settings, or `None` without `access.file`. `addresses` are the listen addresses of gRPC, Feast
/// and metrics.
pub(super) fn access_settings(
    effective: &EffectiveSettings,
    addresses: [Option<&String>; 3],
) -> Result<Option<AccessSettings>, ConfigError> {
    let text = |name| effective.get(name).unwrap_or_default();
    let audit = match text("access.audit") {
        "log" => AuditTarget::Log,
        "off" => AuditTarget::Off,
        path => AuditTarget::File(path.into()),
    };

    let Some(file) = effective.get("access.file") else {
        // Access control is off, so reject the settings that rely on it.
        let (name, why) = match (text("tls.clients"), audit) {
            ("optional", _) => ("tls.clients", "callers without a certificate could do everything"),
            (_, AuditTarget::File(_)) => ("access.audit", "nothing would be recorded"),
            _ => return Ok(None),
        };
        return Err(ConfigError(vec![format!(
            "{}: {name}: {why}; set access.file (--access)",
            effective.origin(name)
        )]));
    };

    let ports = [ClientApi::Grpc, ClientApi::Feast, ClientApi::Metrics].into_iter().zip(addresses);
    Ok(Some(AccessSettings {
        file: file.into(),
        audit,
        service_account: text("access.service_account").into(),
        is_insecure: text("access.insecure") == "true",
        has_tls: effective.get("tls.ca").is_some(),
        ports: ports.filter_map(|(api, address)| Some((api, address?.clone()))).collect(),
    }))
}

/// Rejects a console that would receive credentials over the network without TLS, as for the other ports. `console` is
/// set if both access control and the console are enabled.
pub(super) fn check_console(
    effective: &EffectiveSettings,
    console: Option<(&AccessSettings, &String)>,
) -> Result<(), ConfigError> {
    let Some((access, address)) = console else { return Ok(()) };
    if access.has_tls || access.is_insecure || is_loopback(address) {
        return Ok(());
    }
    Err(ConfigError(vec![format!(
        "{}: the console at {address} has no TLS, so others could read its credentials; set tls.ca (--tls-ca), or access.insecure",
        effective.origin("console.listen")
    )]))
}

/// The credential that a command sends to nodes, from `access.token` or else `FEATUREGRID_TOKEN`.
///
/// # Errors
/// The file of the token cannot be read.
pub fn client_credential(effective: &EffectiveSettings) -> anyhow::Result<ClientCredential> {
    let variable = std::env::var("FEATUREGRID_TOKEN").ok().filter(|token| !token.is_empty());
    let (name, setting) = match (effective.get("access.token"), &variable) {
        (Some(setting), _) => ("access.token", setting),
        (None, Some(variable)) => ("FEATUREGRID_TOKEN", variable.as_str()),
        (None, None) => return Ok(ClientCredential::default()),
    };
    let token = ReloadedValue::line(setting).context(name)?;
    Ok(ClientCredential::new(move || token.get().to_string()))
}
