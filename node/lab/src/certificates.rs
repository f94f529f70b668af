//! A certificate authority for trials and tests. Its key exists only in memory.

use std::fs;
use std::io::Write as _;
use std::path::Path;

use anyhow::Context;
use featuregrid_base::output_file;
use featuregrid_server::tls::{TlsIdentity, TlsSettings};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

/// The DNS name in node certificates.
pub const NODE: &str = "featuregrid";

pub struct TestAuthority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl TestAuthority {
    /// Creates a self-signed authority with this common name.
    pub fn new(name: &str) -> anyhow::Result<Self> {
        let mut parameters = CertificateParams::new(Vec::new()).context("an authority")?;
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().context("a key")?;
        let pem = parameters.self_signed(&key).context("an authority")?.pem();
        Ok(Self { pem, issuer: Issuer::new(parameters, key) })
    }

    /// Issues a certificate for `name`. Returns the certificate and its private key, both as PEM.
    pub fn sign(&self, name: &str, is_expired: bool) -> anyhow::Result<(String, String)> {
        let mut parameters = CertificateParams::new([name.to_owned()]).context("a certificate")?;
        if is_expired {
            parameters.not_after = date_time_ymd(2020, 1, 1);
        }
        let key = KeyPair::generate().context("a key")?;
        let certificate = parameters.signed_by(&key, &self.issuer).context("a certificate")?;
        Ok((certificate.pem(), key.serialize_pem()))
    }

    /// Writes a certificate for `name`, its key, and a CA file with the given authorities. The settings expect nodes to
    /// be named [`NODE`].
    pub fn issue_files(
        &self,
        folder: &Path,
        trusted: &[&Self],
        name: &str,
        is_expired: bool,
    ) -> anyhow::Result<TlsSettings> {
        fs::create_dir_all(folder).with_context(|| folder.display().to_string())?;
        let [ca, certificate, key] = ["ca.crt", "tls.crt", "tls.key"].map(|name| folder.join(name));
        let (certificate_pem, key_pem) = self.sign(name, is_expired)?;
        let trusted: String = trusted.iter().map(|authority| authority.pem.as_str()).collect();
        for (path, text) in [(&ca, &trusted), (&certificate, &certificate_pem), (&key, &key_pem)] {
            output_file::write(path, |mut file| Ok(file.write_all(text.as_bytes())?))?;
        }
        Ok(TlsSettings { ca, identity: Some(TlsIdentity { certificate, key }), name: NODE.to_owned() })
    }
}
