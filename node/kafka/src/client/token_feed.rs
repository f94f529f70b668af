//! Passes each new OAUTHBEARER token to a handle.

#![expect(unsafe_code, reason = "the safe binding sets a token only while it polls, and without SASL extensions")]

use std::ffi::{CStr, CString};
use std::sync::Arc;

use rdkafka::bindings as sys;
use rdkafka::types::RDKafkaRespErr;

use super::ClientHandle;
use crate::sign_in::{BearerToken, TokenSource};

pub(super) struct TokenFeed {
    source: Arc<TokenSource>,
    passed: Option<Arc<BearerToken>>,
}

impl TokenFeed {
    pub(super) fn new(source: Arc<TokenSource>) -> Self {
        Self { source, passed: None }
    }

    pub(super) fn update(&mut self, handle: &dyn ClientHandle) {
        let Some(token) = self.source.current().filter(|token| self.passed.as_ref() != Some(token)) else { return };
        if let Err(error) = set_token(handle, &token, &self.source.extensions) {
            tracing::warn!(%error, "librdkafka refuses the token");
        }
        self.passed = Some(token);
    }
}

fn set_token(handle: &dyn ClientHandle, token: &BearerToken, extensions: &[String]) -> anyhow::Result<()> {
    let value = CString::new(token.value.as_str())?;
    let extensions = extensions.iter().map(|text| CString::new(text.as_str())).collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<_> = extensions.iter().map(|text| text.as_ptr()).collect();
    let mut error = [0_u8; 512];
    // SAFETY: the handle is valid, all texts end with a zero and are copied, and both lengths are those of their buffers.
    let code = unsafe {
        sys::rd_kafka_oauthbearer_set_token(
            handle.base().native_ptr(),
            value.as_ptr(),
            token.expires.0 / 1000,
            // Only for log lines: the broker takes the principal from the token.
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
