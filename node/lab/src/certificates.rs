//! An authority for trials and tests, which forgets its key when it ends.

use std::fs;
use std::path::Path;

use anyhow::Context;
use featuregrid_server::tls::{Own, TlsSettings};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

/// The name that nodes are known by.
pub const NODE: &str = "featuregrid";

/// See the module.
pub struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Of a name of its own.
    pub fn new(name: &str) -> anyhow::Result<Self> {
        let mut parameters = CertificateParams::new(Vec::new()).context("an authority")?;
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().context("a key")?;
        let pem = parameters.self_signed(&key).context("an authority")?.pem();
        Ok(Self { pem, issuer: Issuer::new(parameters, key) })
    }

    /// A certificate for a name, and its key.
    pub fn sign(&self, name: &str, is_expired: bool) -> anyhow::Result<(String, String)> {
        let mut parameters = CertificateParams::new([name.to_owned()]).context("a certificate")?;
        if is_expired {
            parameters.not_after = date_time_ymd(2020, 1, 1);
        }
        let key = KeyPair::generate().context("a key")?;
        let certificate = parameters.signed_by(&key, &self.issuer).context("a certificate")?;
        Ok((certificate.pem(), key.serialize_pem()))
    }

    /// The files of somebody of a name whom it signs, and who believes these authorities. Nodes are known by [`NODE`].
    pub fn equip(
        &self,
        folder: &Path,
        believed: &[&Self],
        name: &str,
        is_expired: bool,
    ) -> anyhow::Result<TlsSettings> {
        fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        let [ca, certificate, key] = ["ca.crt", "tls.crt", "tls.key"].map(|name| folder.join(name));
        let (shown, secret) = self.sign(name, is_expired)?;
        let believed: String = believed.iter().map(|authority| authority.pem.as_str()).collect();
        for (path, text) in [(&ca, &believed), (&certificate, &shown), (&key, &secret)] {
            fs::write(path, text).with_context(|| path.display().to_string())?;
        }
        Ok(TlsSettings { ca, own: Some(Own { certificate, key }), name: NODE.to_owned() })
    }
}
