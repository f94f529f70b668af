//! The gRPC messages, clients and server traits generated from `proto/`. `column` converts feature values, `request`
//! request values, and `description` plans. `codec` turns messages into bytes. `read_request` and `matrix` decode a
//! read and its reply in place.

pub(crate) mod codec;
mod request_size;
mod table_load;
mod column;
mod description;
mod fields;
mod matrix;
mod read_request;
mod request;
mod warnings;

pub use self::matrix::{FeatureMatrix, KnownLayout};
pub use self::read_request::{BorrowedRequest, RequestedEntity};

/// The path of the call `GetFeatures`.
pub const GET_FEATURES: &str = "/featuregrid.v1.FeatureGrid/GetFeatures";
/// The trailer with the reason why an overloaded node has refused a read.
pub const OVERLOADED_TRAILER: &str = "featuregrid-overloaded";

/// The status for a message that cannot be parsed, with the code that gRPC prescribes.
#[must_use]
pub fn malformed(error: prost::DecodeError) -> tonic::Status {
    tonic::Status::internal(error.to_string())
}

/// The public API.
#[allow(unreachable_pub, clippy::all, reason = "generated")]
pub mod v1 {
    tonic::include_proto!("featuregrid.v1");
}

/// The internal API between nodes.
#[allow(unreachable_pub, clippy::all, reason = "generated")]
pub mod peer {
    tonic::include_proto!("featuregrid.peer.v1");
}

/// Encoded descriptors, for server reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/featuregrid.bin"));

impl v1::GetDefinitionsRequest {
    /// Requests the latest version. A node of an earlier release returns all versions, so use the last one of the
    /// reply.
    pub const LATEST: Self = Self { selection: Some(v1::get_definitions_request::Selection::Latest(true)) };

    #[must_use]
    pub fn version(index: u64) -> Self {
        Self { selection: Some(v1::get_definitions_request::Selection::ControlIndex(index)) }
    }

    #[must_use]
    pub fn page_from(index: u64) -> Self {
        Self { selection: Some(v1::get_definitions_request::Selection::PageFrom(index)) }
    }
}

impl v1::GetDefinitionsResponse {
    /// The versions with their texts restored. A page omits a text that equals the previous one.
    pub fn into_versions(self) -> impl Iterator<Item = v1::Definitions> {
        self.versions.into_iter().scan(String::new(), |text, version| {
            if !version.text.is_empty() {
                text.clone_from(&version.text);
            }
            Some(v1::Definitions { text: text.clone(), ..version })
        })
    }
}

impl v1::Range {
    /// Whether the owner of this range of keys differs from its desired owner, which is the first node of `placed`.
    #[must_use]
    pub fn is_misplaced(&self) -> bool {
        self.placed.first() != Some(&self.owner)
    }
}
