//! Passes each new OAUTHBEARER token, and each new SASL password, to a handle.

#![expect(unsafe_code, reason = "the safe binding sets a token only while it polls, and no extensions or passwords")]

use std::ffi::{CStr, CString};
use std::sync::Arc;

use featuregrid_base::reload::ReloadedValue;
use rdkafka::bindings as sys;
use rdkafka::types::RDKafkaRespErr;

use super::ClientHandle;
use crate::KafkaCluster;
use crate::sign_in::{BearerToken, TokenSource};

pub(super) struct CredentialFeed {
    tokens: Option<Arc<TokenSource>>,
    /// The SASL user and its current password.
    login: Option<(String, ReloadedValue<String>)>,
    /// The token and the password that the handle received last.
    passed_token: Option<Arc<BearerToken>>,
    passed_password: Option<Arc<String>>,
}

impl CredentialFeed {
    pub(super) fn new(cluster: &KafkaCluster) -> Self {
        Self { tokens: cluster.tokens.clone(), login: cluster.login.clone(), passed_token: None, passed_password: None }
    }

    /// Passes the token and the password to `handle` if they have changed. A refused value is not passed again.
    pub(super) fn update(&mut self, handle: &dyn ClientHandle) {
        if let Some(source) = &self.tokens
            && let Some(token) = source.current().filter(|token| self.passed_token.as_ref() != Some(token))
        {
            let token = self.passed_token.insert(token);
            if let Err(error) = set_token(handle, token, &source.extensions) {
                tracing::warn!(%error, "librdkafka refuses the token");
            }
        }

        let Some((user, current)) = &self.login else { return };
        let password = current.get();
        if self.passed_password.as_ref() != Some(&password) {
            let password = self.passed_password.insert(password);
            if let Err(error) = set_password(handle, user, password) {
                tracing::warn!(%error, "librdkafka refuses the password");
            }
        }
    }
}

/// Open connections stay signed in; new ones use the password.
fn set_password(handle: &dyn ClientHandle, user: &str, password: &str) -> anyhow::Result<()> {
    let user = CString::new(user)?;
    let password = CString::new(password)?;
    // SAFETY: the handle is valid, and both texts end with a zero and are copied.
    let error =
        unsafe { sys::rd_kafka_sasl_set_credentials(handle.base().native_ptr(), user.as_ptr(), password.as_ptr()) };
    if error.is_null() {
        return Ok(());
    }

    // SAFETY: the call returned it, and it is not used afterwards.
    unsafe { sys::rd_kafka_error_destroy(error) };
    anyhow::bail!("the user or the password is missing")
}

fn set_token(handle: &dyn ClientHandle, token: &BearerToken, extensions: &[String]) -> anyhow::Result<()> {
    let value = CString::new(token.value.as_str())?;
    let extensions = extensions.iter().map(|text| CString::new(text.as_str())).collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<_> = extensions.iter().map(|text| text.as_ptr()).collect();

    let mut error = [0_u8; 512];
    // SAFETY: the handle is valid, all texts end with a zero and are copied, and both lengths are those of their
    // buffers.
    let code = unsafe {
        sys::rd_kafka_oauthbearer_set_token(
            handle.base().native_ptr(),
            value.as_ptr(),
            token.expires.0 / 1000,
            // The principal's name is only used in log lines. The broker takes the real one from the token.
            c"featuregrid".as_ptr(),
            pointers.as_mut_ptr(),
            pointers.len(),
            error.as_mut_ptr().cast(),
            error.len(),
        )
    };
    anyhow::ensure!(code == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR, "{:?}", CStr::from_bytes_until_nul(&error)?);
    Ok(())
}
